//! The bulk action `update`: decides what to write to each task, and tells the user what it leaves behind.
//!
//! Each task is written back like an edited read, on the condition that its revision is unchanged. So it keeps its
//! runs, a concurrent edit is not lost, and a deleted task does not return.

use std::collections::BTreeMap;
use std::time::Duration;

use parking_lot::Mutex;

use crate::ApiState;
use crate::auth::access::Caller;
use crate::http::ApiError;
use crate::v1::directory::{edit_for, known};
use xcron_core::directory::{Directory, Edit};
use xcron_core::features::alerts::channel::Channel;
use xcron_core::features::overdue::item::command;
use xcron_core::flow::flow_key;
use xcron_core::form::bulk::{BulkEdit, UrlMove};
use xcron_core::form::side_effects;
use xcron_core::intent::{Arming, Condition, Intent};
use xcron_core::reason::Reason;
use xcron_core::retry::RetryPlan;
use xcron_core::signing::OriginMove;
use xcron_core::target::target_of;
use xcron_core::task::{Definition, Life, Phase, TaskView};
use xcron_types::id::{FireId, Namespace};
use xcron_types::json::{Invalid, malformed};
use xcron_types::language::Language;
use xcron_types::operations::BulkUpdate;
use xcron_types::problem::Code;
use xcron_types::tasks::Filter;
use xcron_types::text::{counted, shell_word};
use xcron_types::tokens::Scope;

const REMARKS_MAX: usize = 20;
const IDS_PER_REMARK: usize = 5;
/// A persistent run whose next attempt is nearer than this resumes soon enough by itself.
const SOON_MS: u64 = 30_000;

pub(super) struct Updater {
    /// The requested update, which a confirmation must repeat.
    pub(super) json: String,
    edit: BulkEdit,
    /// Whether the filter names an owner, whose tasks are then changed too.
    includes_owned: bool,
    /// Whether a move may take the secrets in a URL's query to another host.
    may_move_url_secrets: bool,
    /// The edit by which the old origin's secret also signs the requests to the new one.
    move_record: Option<Edit>,
    notes_on_settings: Vec<String>,
    /// The advice for runs that do not resume by themselves.
    retry_advice: String,
    /// For each remark, the tasks to which it applies.
    remarks: Mutex<BTreeMap<String, TaskSample>>,
}

#[derive(Default)]
struct TaskSample {
    count: u64,
    first_ids: Vec<String>,
}

impl Updater {
    /// Validates the update. For a move, narrows `filter` to the old target, unless it names a target itself.
    pub(super) async fn new(
        api: &ApiState,
        caller: &Caller,
        namespace: &Namespace,
        update: &BulkUpdate,
        filter: &mut Filter,
    ) -> Result<Self, ApiError> {
        let edit = BulkEdit::read(update, namespace.as_str())?;
        if let Some(patch) = &edit.patch {
            api.jobs.require_public_url_for_patch(patch)?;
        }

        // Whoever chooses the new host can read the secrets there. Only an admin can read them anyway, in an export.
        if update.send_secrets == Some(true) && caller.scope < Scope::Admin {
            let message =
                "`send_secrets` needs a token with the scope \"admin\"; or set the headers' values in the patch";
            return Err(ApiError::new(Code::NotAllowed, message));
        }
        if edit.sends_secrets {
            caller.secrets.require().await?;
        }
        let may_move_url_secrets = edit.url_move.is_none() || caller.secrets.is_granted().await;

        for url in &edit.new_urls {
            if let Some(host) = api.risk_monitor.blocked_host_of(url).await {
                let message = format!("the nodes block {host}; an operator can allow it in fire.allow_targets");
                return Err(ApiError::new(Code::BadUrl, message));
            }
        }

        let mut notes_on_settings = Vec::new();
        let mut retry_advice = String::new();
        let mut move_record = None;
        if let Some(url_move) = &edit.url_move {
            filter.target.get_or_insert_with(|| url_move.from.origin.clone());
            notes_on_settings = unmoved_settings(&*known(api)?, namespace, url_move, api.clock.wall_ms());

            let (from, to) = (url_move.from.origin.clone(), url_move.to.origin.clone());
            if from != to {
                move_record = Some(Edit::RecordMove(namespace.to_string(), OriginMove { from, to }));
            }

            let retry = command(
                namespace.as_str(),
                "task retry",
                "",
                &format!(" --target={}", shell_word(&url_move.to.origin)),
            );
            retry_advice = format!(
                "Failed and waiting runs go to the new address when they are retried. To send them at once, use `{retry}` after the move."
            );
        }

        let all_tasks = Filter {
            order: filter.order,
            ..Filter::default()
        };
        if *filter == all_tasks {
            return Err(ApiError::malformed(
                "`filter` must select the tasks to update, for example by `label`",
            ));
        }

        Ok(Self {
            json: serde_json::to_string(update).expect("plain structs always encode"),
            edit,
            includes_owned: filter.owner.is_some(),
            may_move_url_secrets,
            move_record,
            notes_on_settings,
            retry_advice,
            remarks: Mutex::default(),
        })
    }

    /// Stores a move in the directory. Call this before any task is changed.
    pub(super) async fn record_move(
        &self,
        api: &ApiState,
        caller: &Caller,
        timeout: Option<Duration>,
    ) -> Result<(), ApiError> {
        let Some(edit) = self.move_record.clone() else {
            return Ok(());
        };
        edit_for(api, caller.namespace.as_ref(), timeout, edit, "the move was rejected").await
    }

    /// Describes the update for the audit log. The patch is left out, because it may have secrets.
    pub(super) fn summary(&self) -> String {
        let secrets = if self.edit.sends_secrets {
            ", with secret headers"
        } else {
            ""
        };
        match &self.edit.url_move {
            Some(url_move) => format!("move from {} to {}{secrets}", url_move.from.text, url_move.to.text),
            None => format!("patch{secrets}"),
        }
    }

    /// The write for one task, or `None` if the task is left out. Collects the remarks for [`Self::notes`].
    pub(super) fn intent_for(&self, view: &TaskView, now_ms: u64) -> Result<Option<Intent>, Invalid> {
        let TaskView { task, state } = view;
        let old = &task.definition;
        let has_nothing_to_send =
            state.life != Life::Pending && state.open_failures().is_empty() && state.ledger.is_none();
        if has_nothing_to_send || !self.edit.concerns(old) {
            return Ok(None);
        }

        if !self.includes_owned
            && let Some(owner) = &old.owner
        {
            let text = format!(
                "Not changed, because the next deployment of the owner {owner} would undo it. Edit its files, or select its tasks with `owner` (--owner)."
            );
            self.remark(view, &text);
            return Err(malformed(format!("it belongs to the owner {owner}")));
        }

        let new = self
            .edit
            .apply(old, now_ms)
            .and_then(|new| self.check_url_secrets(old).map(|()| new))
            .inspect_err(|invalid| self.remark(view, &format!("Refused: {invalid}.")))?;
        if self.edit.patch.is_some() {
            if new.is_same(old) {
                return Ok(None);
            }
            for note in side_effects::of_definition(old, &new) {
                self.remark(view, &note);
            }
        }
        if self.edit.url_move.is_some() {
            self.remark_on_move(view);
        }

        let revives = false;
        Ok(Some(Intent::Arm(
            new,
            Condition::Revision(state.revision),
            Arming::keeping_run(revives),
        )))
    }

    /// Refuses to move a URL with a secret to another host for a caller who may not read that secret.
    fn check_url_secrets(&self, task: &Definition) -> Result<(), Invalid> {
        let url_move = self.edit.url_move.as_ref();
        if !self.may_move_url_secrets && url_move.is_some_and(|url_move| url_move.exposes_url_secret(task)) {
            return Err(malformed(
                "a secret in the URL would go to another host, which needs a token, or the node's own account",
            ));
        }
        Ok(())
    }

    fn remark_on_move(&self, view: &TaskView) {
        let TaskView { task, state } = view;
        let keeps_backoff = !is_persistent(&task.definition) && state.retrying().next().is_some();
        if task.id.id().starts_with("timers-reconcile-") {
            let text = "Give the application's timers the new URL too, or `reconcile` moves overdue ones back. Then delete this task, which the SDK replaces.";
            self.remark(view, text);
        } else if keeps_backoff || state.open_failures().count() > 0 {
            self.remark(view, &self.retry_advice);
        }
    }

    fn remark(&self, view: &TaskView, text: &str) {
        let mut remarks = self.remarks.lock();
        let has_room = remarks.len() < REMARKS_MAX || remarks.contains_key(text);
        let text = if has_room {
            text
        } else {
            "Further notes are not shown. Select fewer tasks to see them."
        };

        let tasks = remarks.entry(text.to_owned()).or_default();
        tasks.count += 1;
        if tasks.first_ids.len() < IDS_PER_REMARK {
            tasks.first_ids.push(view.task.id.id().to_owned());
        }
    }

    /// The notes on the settings, and on the tasks that were seen so far.
    pub(super) fn notes(&self) -> Vec<String> {
        let mut notes = self.notes_on_settings.clone();
        for (text, TaskSample { count, first_ids }) in &*self.remarks.lock() {
            let others = if *count > first_ids.len() as u64 { ", ..." } else { "" };
            notes.push(format!(
                "{} ({}{others}): {text}",
                counted(*count, "task"),
                first_ids.join(", ")
            ));
        }
        notes
    }
}

/// Names the settings that stay with the old target, and the limits that tasks will find at the new one.
fn unmoved_settings(directory: &Directory, namespace: &Namespace, url_move: &UrlMove, now_ms: u64) -> Vec<String> {
    let old = &url_move.from.origin;
    let new = &url_move.to.origin;
    let mut notes = Vec::new();
    if old == new {
        return notes;
    }

    if let Some(limits) = directory.flows.get(&flow_key(namespace, old)) {
        let mut flags = Vec::new();
        flags.extend(limits.pace.rate.map(|rate| format!(" --rate {rate}")));
        flags.extend(limits.pace.concurrency.map(|count| format!(" --concurrency {count}")));
        if !flags.is_empty() {
            let copy = command(namespace.as_str(), "flow update", new, &flags.concat());
            notes.push(format!("The limits of {old} do not move. To copy them, use `{copy}`."));
        }
    }
    if directory.is_flow_paused(&flow_key(namespace, old), now_ms) {
        notes.push(format!(
            "The pause of {old} does not move, and no longer holds a task that has moved."
        ));
    }
    if let Some(settings) = directory.flow_in_words(&flow_key(namespace, new), now_ms, Language::English) {
        notes.push(format!("The new target has settings of its own. {settings}"));
    }

    let channels = directory.resources_of::<Channel>(namespace.as_str());
    let names: Vec<_> = channels
        .filter(|(_, channel)| channel.target == *old)
        .map(|(name, _)| name)
        .collect();
    if !names.is_empty() {
        notes.push(format!(
            "These alert channels still send to {old}: {}.",
            names.join(", ")
        ));
    }
    notes
}

fn is_persistent(task: &Definition) -> bool {
    RetryPlan::of(task, None).is_persistent()
}

/// The persistent runs that would wait out the old host's `Retry-After` after `intent` has moved them to another host.
/// Any other backoff ends with the edit.
pub(super) fn runs_to_wake(TaskView { task, state }: &TaskView, intent: &Intent, now_ms: u64) -> Vec<FireId> {
    let mut runs = Vec::new();
    let Intent::Arm(new, ..) = intent else { return runs };

    for run in state.retrying() {
        let parked = state.tracking.parked.iter().find(|parked| parked.fire == run.fire);
        let earliest_ms = parked.map_or(run.at_ms(), |parked| parked.not_before_ms);
        // After a timeout, the old host may still be doing the work.
        let has_response = matches!(
            run.phase,
            Phase::Retrying {
                reason: Reason::Http(_),
                ..
            }
        );

        if is_persistent(new)
            && has_response
            && earliest_ms > now_ms + SOON_MS
            && target_of(&new.callback.url) != target_of(&task.definition.callback.url)
        {
            runs.push(state.run(run.fire).id(task.id.key()));
        }
    }
    runs
}
