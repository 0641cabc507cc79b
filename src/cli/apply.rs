//! `xcron plan` and `xcron apply`: bring one namespace in line with declarative YAML, TOML or JSON files.
//!
//! `document.rs` and `manifest.rs` read the files. `compare.rs` asks the node what would change, `planner.rs` orders
//! the changes, `report.rs` formats the plan, and `execute.rs` applies it. There is no state file, so repeating an
//! interrupted apply completes it.

use std::fmt;
use std::path::PathBuf;
use std::process::ExitCode;

use compare::Options;
use planner::Plan;

use crate::apply::manifest::{Item, RequiredDestination, RequiredValue};
use crate::exit::{Exit, usage};
use crate::online::{Api, Online};
use crate::output::{Format, print_notes};
use crate::task::selection::confirm;
use crate::{complain, print};
use xcron_client::Client;
use xcron_types::id::{DEFAULT, Namespace, TaskId};
use xcron_types::json::Timestamp;
use xcron_types::limits::NOTE_CHARS_MAX;
use xcron_types::tokens::Identity;

mod compare;
mod document;
mod ended;
mod execute;
pub(super) mod export;
mod limits;
mod losses;
mod manifest;
mod needs;
mod planner;
mod prune;
mod renames;
pub(super) mod report;
mod runs;
mod schema;
#[cfg(test)]
mod tests;

/// Exit code of `xcron plan --exit-code` when the plan has changes. Codes 1 to 7 are errors.
const EXIT_CHANGES: u8 = 8;

const EXAMPLES: &str = "\
Examples:
  xcron plan -f xcron.yaml --owner shop --prune --exit-code
  xcron apply -f xcron.yaml --owner shop --prune --yes
  xcron plan --schema > xcron.schema.json

xcron.yaml:
  tasks:
    - id: clearing
      schedule: {cron: 0 1 * * *, timezone: Asia/Shanghai}
      callback:
        url: https://shop.example/clear
        headers: {authorization: 'Bearer ${CLEARING_TOKEN}'}";

#[derive(Debug, clap::Args)]
struct Sources {
    /// A YAML, TOML or JSON file, or '-' for YAML on standard input; can be repeated
    #[arg(short = 'f', long = "file", value_name = "FILE")]
    files: Vec<PathBuf>,
    // Accepted only so that the error can name the missing flag.
    #[arg(hide = true)]
    files_without_flag: Vec<PathBuf>,
    /// Name that marks the items as belonging to these files, such as that of their repository
    #[arg(long, value_name = "NAME", value_parser = |name: &str| TaskId::parse(name).map(|_| name.to_owned()))]
    owner: Option<String>,
    /// Also delete this owner's tasks that the files no longer have
    #[arg(long, requires = "owner")]
    prune: bool,
    /// Like --prune, and also this owner's calendars, flows, channels and alert rules
    #[arg(long, requires = "owner")]
    prune_all: bool,
    /// Change and take over what belongs to another owner
    #[arg(long)]
    take_over: bool,
    #[command(flatten)]
    online: Online,
}

#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub(super) struct PlanArgs {
    #[command(flatten)]
    sources: Sources,
    /// Exit with 8 if anything would change
    #[arg(long)]
    exit_code: bool,
    /// Print the JSON Schema of the file, for editors
    #[arg(long, exclusive = true)]
    schema: bool,
    #[command(flatten)]
    format: Format,
}

#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub(super) struct ApplyArgs {
    #[command(flatten)]
    sources: Sources,
    /// Only show the changes, as 'xcron plan' does
    #[arg(long)]
    dry_run: bool,
    /// Apply without confirmation
    #[arg(long)]
    yes: bool,
    /// Why, for the revisions of the recurring tasks that change, such as a commit
    #[arg(long)]
    note: Option<String>,
    /// Go on although a new task looks like a renamed one, and would repeat or overlook its periods
    #[arg(long)]
    force_rename: bool,
    #[command(flatten)]
    format: Format,
}

/// `xcron plan`: prints the changes that `xcron apply` would make, without making them.
pub(super) fn plan(args: &PlanArgs) -> anyhow::Result<ExitCode> {
    if args.schema {
        print(&(serde_json::to_string_pretty(&schema::file_schema())? + "\n"))?;
        return Ok(ExitCode::SUCCESS);
    }

    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let (_, plan) = runtime.block_on(args.sources.plan())?;

    if args.format.is_json() {
        print_steps_if_json(&plan, args.format)?;
    } else {
        print(&report::text(&plan))?;
    }

    // An objection says that a new task looks like an existing task under a new id. `xcron apply` then refuses the
    // plan, unless it gets `--force-rename`.
    for objection in &plan.objections {
        complain(&format!("warning: apply will stop: {objection}"));
    }

    if args.exit_code && !plan.steps.is_empty() {
        return Ok(ExitCode::from(EXIT_CHANGES));
    }
    Ok(ExitCode::SUCCESS)
}

fn print_steps_if_json(plan: &Plan, format: Format) -> anyhow::Result<()> {
    plan.steps.iter().try_for_each(|step| format.if_json(step))
}

pub fn is_apply_file(name: &str, text: &str) -> bool {
    manifest::parse_files(&[(text.to_owned(), name.to_owned())], &|name| Some(name.to_owned())).is_ok()
}

/// `xcron apply`: prints the plan, asks for confirmation, and makes the changes.
pub(super) fn apply(args: &ApplyArgs) -> anyhow::Result<ExitCode> {
    // The node would refuse the note only at the first edit, when other steps are done.
    if (args.note.iter()).any(|note| note.trim().is_empty() || note.chars().count() > NOTE_CHARS_MAX) {
        return Err(usage(format!("--note must have 1 to {NOTE_CHARS_MAX} characters")));
    }

    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let (client, mut plan) = runtime.block_on(args.sources.plan())?;
    args.format.text(&report::text(&plan))?;

    // The planner objects if a new task looks like an existing task under a new id, because the new task could then
    // repeat or miss the old one's work.
    if !plan.objections.is_empty() && !args.force_rename {
        return Err(manifest::refusal(&plan.objections));
    }
    if plan.steps.is_empty() {
        return Ok(ExitCode::SUCCESS);
    }
    if args.dry_run {
        print_steps_if_json(&plan, args.format)?;
        complain("dry run: nothing was changed");
        return Ok(ExitCode::SUCCESS);
    }
    if !args.yes && !confirm("apply these changes? [y/N] ")? {
        complain("nothing was changed");
        return Ok(Exit::Failed.into());
    }

    runtime.block_on(execute::run(&client, &mut plan, args.note.as_deref()))?;

    let counts = report::format_action_counts(&plan.steps, ["created", "updated", "deleted"]);
    args.format.text(&format!("applied: {counts}\n"))?;
    print_steps_if_json(&plan, args.format)?;
    Ok(ExitCode::SUCCESS)
}

impl Sources {
    /// Reads the files, and plans the changes that make the cluster match them. Prints the target and the plan's notes
    /// to stderr. Also returns a client for the target namespace.
    async fn plan(&self) -> anyhow::Result<(Client, Plan)> {
        if let Some(file) = self.files_without_flag.first() {
            return Err(usage(format!(
                "each file needs the flag -f, as in: -f {}",
                file.display()
            )));
        }
        if self.files.is_empty() {
            return Err(usage("pass a file with -f; 'xcron export --as yaml' writes one"));
        }
        // The files may use environment variables, and may restrict which namespace and cluster they are applied to.
        let (items, destination) = manifest::read_files(&self.files, &|name| std::env::var(name).ok())?;

        let api = self.online.api()?;
        let target = Target::connect(&api, &destination).await?;
        let plan = target.plan_changes(&items, self.options(target.now)).await?;

        complain(&format!("target: {target} at {}", api.listed_urls()));
        print_notes(&plan.notes);
        Ok((target.client, plan))
    }

    fn options(&self, now: Timestamp) -> Options<'_> {
        Options {
            owner: self.owner.as_deref(),
            prunes: self.prune || self.prune_all,
            prunes_all: self.prune_all,
            takes_over: self.take_over,
            now,
        }
    }
}

/// The cluster and the namespace that the files are applied to.
struct Target {
    /// A client for `namespace`. It retries, and moves on to other nodes.
    client: Client,
    namespace: Namespace,
    caller: Identity,
    /// The node's time at the start of the command.
    now: Timestamp,
}

impl Target {
    /// Contacts the node, and chooses the namespace. Fails if the files are meant for another namespace or cluster.
    async fn connect(api: &Api, destination: &RequiredDestination) -> anyhow::Result<Self> {
        // The flag `--curl` prints requests instead of sending them, but planning needs the responses.
        api.refuse_curl()?;

        // Begin without retries, so that an unreachable node is reported at once.
        let client_without_retries = api.auxiliary_client();
        let now = client_without_retries.clock().await?.now;
        let caller: Identity = client_without_retries.whoami().decode_as().await?;

        let namespace = target_namespace(api, &caller, destination)?;
        let client = api.with_failover().await?.with_namespace(namespace.clone());
        Ok(Self {
            client,
            namespace,
            caller,
            now,
        })
    }

    /// Plans the creates, updates and deletes that make the namespace match `items`, and checks that they can succeed.
    async fn plan_changes(&self, items: &[Item], options: Options<'_>) -> anyhow::Result<Plan> {
        let client = &self.client;
        let mut plan = planner::plan(client, items, options).await?;
        prune::add_deletes(client, items, options, &mut plan).await?;
        check_and_annotate(client, items, options, &mut plan).await?;

        // A token that is restricted to one namespace has tighter limits.
        let token_restriction = self.caller.namespace.as_deref();
        limits::check_plan_fits(client, items, &plan.steps, self.namespace.as_str(), token_restriction).await?;
        Ok(plan)
    }
}

impl fmt::Display for Target {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "namespace {}", self.namespace)?;
        if let Some(id) = &self.caller.cluster {
            write!(f, " of cluster {id}")?;
        }
        Ok(())
    }
}

/// Checks the dependencies of a plan whose steps are complete, and adds what the user should know before confirming it:
/// likely renames, the effects of deletes, and the runs that would change.
async fn check_and_annotate(
    client: &Client,
    items: &[Item],
    options: Options<'_>,
    plan: &mut Plan,
) -> anyhow::Result<()> {
    ended::check_parents_exist(client, plan).await?;
    renames::flag_likely_renames(client, items, options.prunes, plan).await?;
    losses::note_effects_of_deletes(client, items, plan).await?;
    planner::preview_affected_runs(client, plan, options.now).await?;
    Ok(())
}

/// Chooses the namespace to apply the files to: the one that the files name, else the one that a flag, the environment
/// or the token selects, else `default`.
///
/// Fails if the files name a different namespace than the selected one, or a different cluster than the caller's.
fn target_namespace(api: &Api, caller: &Identity, destination: &RequiredDestination) -> anyhow::Result<Namespace> {
    let flag_or_env_namespace = api.requested_namespace();
    let token_namespace = caller.namespace.as_deref();
    let selected = flag_or_env_namespace.or(token_namespace);

    if let Some(namespace) = selected {
        check_files_allow(destination, "namespace", namespace)?;
    }
    check_files_allow(destination, "cluster", caller.cluster.as_deref().unwrap_or_default())?;

    match destination.get("namespace") {
        Some(required) => parse_namespace(&required.value, Some(&required.file_position)),
        None => parse_namespace(selected.unwrap_or(DEFAULT), None),
    }
}

/// Validates a namespace's name. If the name comes from a file, the error starts with its `file_position`.
fn parse_namespace(name: &str, file_position: Option<&str>) -> anyhow::Result<Namespace> {
    let file_position = file_position.unwrap_or_default();
    Namespace::parse(name).map_err(|reason| manifest::refusal(&[format!("{file_position}: `namespace` {reason}")]))
}

/// Fails if the files set the top-level `key`, which is `namespace` or `cluster`, to another value than `actual`.
fn check_files_allow(destination: &RequiredDestination, key: &str, actual: &str) -> anyhow::Result<()> {
    if let Some(RequiredValue { value, file_position }) = destination.get(key)
        && value != actual
    {
        let message = format!("{file_position}: it is for the {key} {value:?}, but this command would change {actual}");
        return Err(manifest::refusal(&[message]));
    }
    Ok(())
}
