//! `xcron recover`: turns a surviving data directory into a new cluster, after the majority was lost for good.
//!
//! It works on the directory only, under its lock. `node/recover.rs` does the work.

use std::io::{self, BufRead};
use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::bail;
use serde_json::json;

use crate::output::Format;
use xcron_core::export::GroupSet;
use xcron_server::config::Config;
use xcron_server::node::{Offline, Survey};
use xcron_types::id::GroupId;
use xcron_types::text::counted;

const EXAMPLES: &str = "\
Examples:
  xcron recover --as-sole-voter --data /var/lib/xcron          show what survived, and confirm
  xcron recover --as-sole-voter --data /var/lib/xcron --yes

Use this only when the other nodes are permanently lost. Writes that did not reach this directory are lost.
So no task runs until 'xcron cluster resume-runs'.
Never restart another node with its old data: its tasks would run twice.";

/// Arguments of `xcron recover`.
#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub(super) struct Args {
    /// Make the node of this directory the only voter of every group, in a cluster with a new id
    #[arg(long, required = true)]
    as_sole_voter: bool,
    /// The surviving data directory
    #[arg(long, value_name = "DIR")]
    data: PathBuf,
    /// Only show what has survived
    #[arg(long)]
    dry_run: bool,
    /// Skip the confirmation
    #[arg(long)]
    yes: bool,
    #[command(flatten)]
    format: Format,
}

/// Runs the command.
pub(super) fn run(args: Args) -> anyhow::Result<ExitCode> {
    let config = Config {
        data: args.data,
        ..Config::default()
    };
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(async {
        let directory = Offline::open(&config)?;
        let survey = directory.survey().await?;

        let format = args.format;
        format.text(&(summary(&survey) + &lacks(&survey)))?;

        let mut result = json!({
            "dry_run": args.dry_run,
            "old_cluster": format!("{:032x}", survey.cluster),
            "missing_groups": survey.missing().iter().map(|group| group.0).collect::<Vec<_>>(),
            "has_directory": survey.holds(GroupId::DIRECTORY),
        });
        if args.dry_run {
            format.text("dry run: nothing was changed\n")?;
            format.if_json(&result)?;
            return Ok(ExitCode::SUCCESS);
        }

        if !args.yes {
            format.text("\nTo continue, type the id of the old cluster: ")?;
            let mut typed = String::new();
            io::stdin().lock().read_line(&mut typed)?;
            if typed.trim() != format!("{:032x}", survey.cluster) {
                bail!("nothing was done: that is not the cluster's id");
            }
        }
        let cluster = directory.become_sole_voter().await?;
        format.text(&done(cluster, &survey))?;
        format.text(
            "Runs are on hold, because a lost delete can bring a task back. 'xcron cluster resume-runs --dry-run' lists the \
             overdue ones, and 'xcron cluster resume-runs' ends the hold\n",
        )?;

        result["cluster"] = format!("{cluster:032x}").into();
        format.if_json(&result)?;
        Ok(ExitCode::SUCCESS)
    })
}

/// The result, and what to do next.
fn done(cluster: u128, survey: &Survey) -> String {
    let others = if survey.others.is_empty() {
        ""
    } else {
        "; add the others with empty directories, and with --join to this one"
    };
    format!("cluster {cluster:032x}: this directory is its only node. Start it as usual{others}\n")
}

/// What is there, and what may be lost.
fn summary(survey: &Survey) -> String {
    let (all, missing) = (survey.groups.get(), survey.missing().len());
    let held = usize::from(all) - missing;
    let is_whole = missing == 0 && survey.holds(GroupId::DIRECTORY);
    let learns = survey
        .held
        .iter()
        .filter(|held| !held.voters.contains(&survey.node))
        .count();
    let others: Vec<String> = survey.others.iter().map(|node| format!("{node:016x}")).collect();
    let lines = [
        (
            true,
            format!(
                "cluster {:032x}, node {:016x}: {held} of {all} groups are here",
                survey.cluster, survey.node
            ),
        ),
        (!others.is_empty(), format!("other voters: {}", others.join(", "))),
        (
            !others.is_empty(),
            "writes that the other voters acknowledged last are lost if this node has not received them: those to tasks, tokens, \
             flows, pauses and quotas".to_owned(),
        ),
        (
            others.is_empty() && is_whole && !survey.is_superseded,
            "this node is the only voter of all of them: nothing is lost, and it starts without this command"
                .to_owned(),
        ),
        (
            learns > 0,
            format!("in {} this node was a non-voting replica: more may be missing there", counted(learns as u64, "group")),
        ),
        (
            survey.is_superseded,
            "the directory is an older copy of the node's: what the node confirmed after that is lost".to_owned(),
        ),
    ];
    let lines = lines
        .into_iter()
        .filter(|(is_so, _)| *is_so)
        .map(|(_, line)| line + "\n");
    lines.collect()
}

/// What this node has no replica of, and how to bring it from the data directories of the others.
fn lacks(survey: &Survey) -> String {
    let (missing, has_directory) = (survey.missing(), survey.holds(GroupId::DIRECTORY));
    // A replica that has moved away stays for some seconds, and lacks all that was written since.
    let votes =
        |group: &GroupId| (survey.held.iter()).any(|held| held.group == *group && held.voters.contains(&survey.node));
    let to_import: GroupSet = survey.groups.iter().filter(|group| !votes(group)).collect();
    if to_import.is_empty() && has_directory {
        return String::new();
    }
    let mut lines = vec![String::new()];
    if !missing.is_empty() {
        lines.push(format!(
            "MISSING: all tasks of {} ({missing}).",
            counted(missing.len() as u64, "group")
        ));
    }
    if !has_directory {
        lines.push(
            "MISSING: all API tokens, flows with their limits and pauses, quotas, and the number of replicas."
                .to_owned(),
        );
        lines.push(
            "  Tokens cannot be imported. To keep them, recover a node that has them instead; otherwise create new ones.".to_owned(),
        );
    }
    let resources = if has_directory { "--tasks-only" } else { "--all" };
    lines.extend([
        "To restore what is missing, start this node, and run this for each other node's data directory that can still be read:".to_owned(),
        format!("  xcron export --data DIR --only-groups {to_import} {resources} | xcron import --overdue run"),
    ]);
    lines.join("\n") + "\n"
}

#[cfg(test)]
mod tests {
    use super::*;
    use xcron_cluster::raft::recover::FoundGroup;
    use xcron_types::id::{GroupCount, NodeId};

    #[test]
    fn the_advice_imports_the_groups_in_which_the_node_had_no_vote() {
        let held = |group, voter| FoundGroup::with_voter(group, voter);
        let advice = |voter| {
            let survey = Survey {
                cluster: 7,
                node: 1,
                groups: GroupCount::new(2).expect("a divisor"),
                is_superseded: false,
                held: vec![
                    held(GroupId(0), 1),
                    held(GroupId(1), voter),
                    held(GroupId::DIRECTORY, 1),
                ],
                others: [2].into(),
            };
            lacks(&survey)
        };
        assert_eq!(advice(1), "");
        assert!(advice(2).contains("--only-groups 1 --tasks-only |"), "{}", advice(2));
    }

    #[test]
    fn other_voters_are_mentioned_only_if_there_are_any() {
        let survey = |others: &[NodeId]| Survey {
            cluster: 7,
            node: 1,
            groups: GroupCount::new(32).expect("a divisor"),
            is_superseded: false,
            held: Vec::new(),
            others: others.iter().copied().collect(),
        };
        let text = |others: &[NodeId]| summary(&survey(others)) + &done(8, &survey(others));
        assert!(!text(&[]).contains("others"), "{}", text(&[]));
        let among = text(&[2]);
        assert!(
            among.contains("0000000000000002") && among.contains("--join"),
            "{among}"
        );
    }
}
