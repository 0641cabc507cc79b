//! Explains in plain language when a task runs, what it is waiting for, and how its latest runs ended.
//!
//! Pure: the caller passes the task and the time.

mod notes;
mod periods;
mod retry;

pub use notes::{notes, unlimited_flow, without_effect};
pub use periods::opening_dues;

use crate::reason::{Cause, NoAnswer, Reason};
use crate::task::{
    Bounds, CalendarUse, Dialect, Exclusion, FireKey, Life, LiveFire, LongJob, Outcome, Phase, Schedule, TaskState,
    TaskView, Trigger, Verdict,
};
use xcron_schedule::{Cron, CronError, DayChoice, LocalInterval, Seed, Series, Timetable};
use xcron_types::instant::{duration, rfc3339_ms};
use xcron_types::language::{Language, Phrase};

/// How many of the latest outcomes are explained.
const OUTCOMES_TOLD: usize = 3;

/// Sentences about the task, in the order in which a reader asks for them.
pub fn explain(view: &TaskView, now_ms: u64, language: Language) -> Vec<String> {
    let (definition, state) = (&view.task.definition, &view.state);
    let seed = Seed::of(view.task.id.key());
    let mut told = schedule(
        &definition.schedule,
        &definition.bounds,
        seed,
        view.task.created_ms,
        language,
    );
    if definition.bounds.jitter_ms != 0 {
        let (delay, most) = (duration(state.delay_ms), duration(definition.bounds.jitter_ms));
        let jitter = language.t("Each run starts {} after its scheduled time (jitter of up to {}).");
        told.push(jitter.with(delay).with(most).into());
    }
    if let Some(max) = definition.callback.batch_max() {
        let batch = language.t("Its runs are delivered in batches of up to {}, together with those of other tasks.");
        told.push(batch.with(max).into());
    }
    told.extend(periods::explain(view, now_ms, language));
    told.extend(pause(state, definition.schedule.is_periodic(), language));
    told.push(next(state, now_ms, language));
    told.extend(state.live.iter().map(|open| live(open, state, language)));
    told.extend(state.tracking.holders().map(|job| {
        let text = if job.is_stopping() {
            language.t("The job due at {} was told to stop, and counts as running until it has.")
        } else {
            language.t("The job due at {} went silent, but is running again.")
        };
        text.with(rfc3339_ms(job.fire.due_ms)).into()
    }));
    if let open @ 1.. = state.open_failures().count() {
        told.push(
            language
                .t("Open failures: {}. Retry or resolve them.")
                .with(open)
                .into(),
        );
    }
    let latest = state.outcomes.iter().rev().take(OUTCOMES_TOLD);
    told.extend(latest.map(|ended| outcome(ended, language)));
    told
}

/// What became of one instant, or will. `history` has the outcomes of the task, the newest first.
pub fn explain_due(view: &TaskView, history: &[Outcome], due_ms: u64, language: Language) -> Vec<String> {
    let (state, timetable) = (&view.state, view.task.timetable().ok().flatten());
    let from_ms = timetable
        .as_ref()
        .filter(|timetable| timetable.fixed_delay_ms().is_none())
        .and_then(|timetable| timetable.next_after(due_ms.saturating_sub(1)));
    let is_scheduled = from_ms == Some(due_ms);
    let covers = |ended: &&Outcome| {
        // An outcome for several due times names the first only. The others are known while the schedule is the same.
        let is_known = is_scheduled && ended.revision.saturating_add(state.carried) >= state.revision;
        let is_among = |timetable: &Timetable| timetable.is_among(due_ms, ended.fire.due_ms, ended.count);
        is_known && timetable.as_ref().is_some_and(is_among)
    };
    let open = state.live.iter().filter(|open| open.fire.due_ms == due_ms);
    let mut told: Vec<String> = open.map(|open| live(open, state, language)).collect();
    let several = history
        .iter()
        .find(|ended| ended.count > 1 && ended.fire.due_ms < due_ms);
    let own = history.iter().filter(|ended| ended.fire.due_ms == due_ms);
    told.extend(own.chain(several.filter(covers)).map(|ended| outcome(ended, language)));
    if !told.is_empty() {
        return told;
    }
    let is_unscheduled = |_: &&Timetable| !is_scheduled && state.next_due_ms != Some(due_ms);
    if let Some(why) = timetable
        .as_ref()
        .filter(is_unscheduled)
        .and_then(|table| removal(view, table, due_ms, language))
    {
        return vec![why];
    }
    let is_replaced =
        is_scheduled && state.is_touched && state.latest_due_ms() < Some(due_ms) && due_ms > view.task.created_ms;
    if let Some(next_ms) = state.next_due_ms.filter(|next_ms| is_replaced && *next_ms > due_ms) {
        let sentence = language.t("There is no run at {}: the next run was rescheduled to {}.");
        return vec![sentence.with(rfc3339_ms(due_ms)).with(rfc3339_ms(next_ms)).into()];
    }
    let is_ahead = state
        .next_due_ms
        .is_some_and(|next_ms| next_ms == due_ms || (is_scheduled && next_ms < due_ms));
    let sentence = if is_ahead {
        language.t("The run scheduled for {} has no outcome yet.")
    } else if due_ms < view.task.created_ms {
        language.t("The task did not exist yet at {}.")
    } else if is_scheduled {
        language
            .t("{} matches the schedule but is not in the history: it is too old, or the task was updated or had finished.")
    } else if from_ms.is_some() {
        language.t("{} does not match the current schedule. The next match is {}.")
    } else {
        language.t("No run is scheduled for {}, and the history has none.")
    };
    vec![
        sentence
            .with(rfc3339_ms(due_ms))
            .with(from_ms.map_or_default(rfc3339_ms))
            .into(),
    ]
}

/// When a schedule is due, in sentences.
pub fn schedule(schedule: &Schedule, bounds: &Bounds, seed: Seed, created_ms: u64, language: Language) -> Vec<String> {
    let mut told = vec![rule(schedule, bounds.dialect, seed, created_ms, language)];
    if let Schedule::Any(list) = schedule {
        told.extend(
            list.iter()
                .map(|one| rule(one, bounds.dialect, seed, created_ms, language)),
        );
    }
    if schedule.is_fixed_delay() {
        told.push(language.t("Listed times assume that each run ends at once.").into());
    }
    told.extend(bounds.calendar.as_deref().map(|used| business_days(used, language)));
    told.extend(limits(bounds, language));
    told.extend(
        bounds
            .exclude
            .iter()
            .map(|exclusion| excluded(exclusion, bounds.dialect, seed, language)),
    );
    told
}

/// One schedule, or the introduction to a list of them.
fn rule(schedule: &Schedule, dialect: Dialect, seed: Seed, created_ms: u64, language: Language) -> String {
    let once = |at_ms| language.t("Runs once at {}.").with(rfc3339_ms(at_ms));
    let every = |interval_ms, anchor_ms| {
        language
            .t("Runs every {}, counted from {}.")
            .with(duration(interval_ms))
            .with(rfc3339_ms(anchor_ms))
    };
    match schedule {
        Schedule::Once { at_ms } => once(*at_ms),
        Schedule::After { after_ms } => language
            .t("Runs once, {} after it is created or restarted.")
            .with(duration(*after_ms)),
        Schedule::Every { interval_ms, .. } if schedule.is_fixed_delay() => language
            .t("Runs {} after the previous run has ended.")
            .with(duration(*interval_ms)),
        Schedule::Every { interval_ms, anchor_ms } => every(*interval_ms, anchor_ms.unwrap_or(created_ms)),
        Schedule::EveryLocal {
            step,
            anchor_ms,
            timezone,
        } => {
            let zone = timezone.as_deref().unwrap_or("UTC");
            match LocalInterval::new(*step, anchor_ms.unwrap_or(created_ms), zone) {
                Ok(local) => language.t("Runs {}.").with(local.phrase(language)),
                Err(error) => unreadable(zone, &error, language),
            }
        }
        Schedule::Cron { expression, timezone } => match Series::parse(expression, timezone, dialect, seed, created_ms)
        {
            Ok(Series::Cron(cron)) => language.t("Runs {}.").with(cron.phrase(language)),
            Ok(Series::Local(local)) => language.t("Runs {}.").with(local.phrase(language)),
            Ok(Series::Every { interval_ms, anchor_ms }) => every(interval_ms, anchor_ms),
            Ok(Series::Once { at_ms }) => once(at_ms),
            Err(error) => unreadable(expression, &error, language),
        },
        Schedule::Any(_) => language.t("Runs on each of these schedules, and only once when they coincide."),
        Schedule::Manual => language.t("Runs only when a client asks for it."),
    }
    .into()
}

fn business_days(used: &CalendarUse, language: Language) -> String {
    let told = match used.choice {
        DayChoice::Same => language.t("Only on the business days of calendar {}."),
        DayChoice::Next => language.t("A run that is not on a business day of calendar {} moves to the next one."),
        DayChoice::Previous => {
            language.t("A run that is not on a business day of calendar {} moves to the previous one.")
        }
        DayChoice::Nth(-1) => language.t("Only on the last business day of each month, by calendar {}."),
        DayChoice::Nth(nth @ ..0) => language
            .t("Only on business day {} from the end of each month, by calendar {}.")
            .with(nth.unsigned_abs()),
        DayChoice::Nth(nth) => language
            .t("Only on business day {} of each month, by calendar {}.")
            .with(nth),
    };
    told.with(&used.name).into()
}

fn excluded(exclusion: &Exclusion, dialect: Dialect, seed: Seed, language: Language) -> String {
    match exclusion {
        Exclusion::Span { from_ms, end_ms } => language
            .t("Does not run from {} until {}.")
            .with(rfc3339_ms(*from_ms))
            .with(rfc3339_ms(*end_ms)),
        Exclusion::Cron { expression, timezone } => match Cron::in_dialect(expression, timezone, dialect, seed) {
            Ok(cron) => language.t("Excluded: {}.").with(cron.phrase(language)),
            Err(error) => unreadable(expression, &error, language),
        },
    }
    .into()
}

fn unreadable(expression: &str, error: &CronError, language: Language) -> Phrase<'static> {
    language
        .t("This version cannot parse the cron expression `{}`: {}.")
        .with(expression)
        .with(error)
}

/// What has removed or moved the run of an instant that the schedule itself has.
fn removal(view: &TaskView, timetable: &Timetable, due_ms: u64, language: Language) -> Option<String> {
    let (task, at) = (&view.task, rfc3339_ms(due_ms));
    let (bounds, seed) = (&task.definition.bounds, Seed::of(task.id.key()));
    if let Some((business, used)) = timetable.business().zip(bounds.calendar.as_ref())
        && let Some((date, day)) = business.fate(due_ms).filter(|(date, day)| Some(*date) != *day)
    {
        let days = &business.calendar.days;
        let why = match (days.has(date), days.is_weekend(date)) {
            (false, true) => language.t("{} is on the weekend of calendar {}."),
            (false, false) => language.t("{} is a holiday in calendar {}."),
            (true, _) if matches!(used.choice, DayChoice::Nth(_)) => {
                language.t("{} is not the chosen business day of calendar {}.")
            }
            (true, _) => language.t("{} was not a business day in calendar {} in time for this run."),
        };
        let told = match day {
            Some(day) => language
                .t("{} The run for {} is on {} instead.")
                .with(why.with(date).with(&used.name))
                .with(at)
                .with(day),
            None => language
                .t("{} There is no run for {}.")
                .with(why.with(date).with(&used.name))
                .with(at),
        };
        return Some(told.into());
    }
    let covers = |exclusion: &&Exclusion| {
        exclusion
            .covers(bounds.dialect, seed)
            .is_ok_and(|excluded| excluded.contains(due_ms))
    };
    let exclusion = bounds.exclude.iter().find(covers)?;
    let told = language.t("{} falls under an exclusion. {}").with(at);
    Some(told.with(excluded(exclusion, bounds.dialect, seed, language)).into())
}

fn limits(bounds: &Bounds, language: Language) -> Option<String> {
    let parts = [
        bounds
            .start_ms
            .map(|at_ms| language.t("no earlier than {}").with(rfc3339_ms(at_ms))),
        bounds
            .end_ms
            .map(|at_ms| language.t("only before {}").with(rfc3339_ms(at_ms))),
        match bounds.runs_max {
            0 => None,
            1 => Some(language.t("at most once")),
            runs => Some(language.t("at most {} times").with(runs)),
        },
    ];
    let parts: Vec<String> = parts.into_iter().flatten().map(String::from).collect();
    (!parts.is_empty()).then(|| language.t("Limits: {}.").with(parts.join(", ")).into())
}

fn pause(state: &TaskState, is_periodic: bool, language: Language) -> Option<String> {
    let pause = state.pause.as_ref()?;
    let until = match pause.until_ms {
        Some(until_ms) => language.t("until {}").with(rfc3339_ms(until_ms)),
        None => language.t("until further notice"),
    };
    let note = if pause.note.is_empty() {
        String::new()
    } else {
        format!(" ({})", pause.note)
    };
    let effect = if state.ledger.is_some() {
        language.t("Its periods wait until the pause ends.")
    } else if is_periodic {
        language.t("Runs scheduled during the pause are skipped.")
    } else {
        language.t("The run waits until the pause ends.")
    };
    let told = language.t("Paused since {} {}{}. {}").with(rfc3339_ms(pause.at_ms));
    Some(told.with(until).with(note).with(effect).into())
}

fn next(state: &TaskState, now_ms: u64, language: Language) -> String {
    let due_ms = match state.next_due_ms {
        Some(_) if state.is_next_due_provisional() => {
            return language
                .t("The delay before the next run begins when the current run ends.")
                .into();
        }
        Some(due_ms) => due_ms,
        None if state.definition_summary.stays_pending => {
            return language
                .t("No run is scheduled, but the task stays until it is deleted.")
                .into();
        }
        None if state.life == Life::Pending => {
            return language.t("No more runs are scheduled after those below.").into();
        }
        None => return language.t("Finished: no more runs are scheduled.").into(),
    };
    let due = rfc3339_ms(due_ms);
    let is_held = (state.pause.as_ref()).is_some_and(|pause| pause.until_ms.is_none_or(|until_ms| until_ms > due_ms));
    let told = if due_ms > now_ms && is_held {
        language
            .t("If the task is resumed in time, the next run is at {}.")
            .with(due)
    } else if due_ms > now_ms {
        let left = duration((due_ms - now_ms).next_multiple_of(1_000));
        language.t("The next run is at {}, in {}.").with(due).with(left)
    } else if state.pause.is_some() {
        language
            .t("The run scheduled for {} has not started because of the pause.")
            .with(due)
    } else if let Some(start_ms) = state.next_start_ms().filter(|start_ms| *start_ms > now_ms) {
        language
            .t("The next run was due at {} and starts at {}.")
            .with(due)
            .with(rfc3339_ms(start_ms))
    } else {
        language
            .t("Due since {}: its request is in flight, or it waits for its turn, an earlier run or its calendar, or no node can start it.")
            .with(due)
    };
    if state.is_touched {
        let moved = language.t("A client rescheduled it or skipped the previous run.");
        return format!("{told} {moved}");
    }
    told.into()
}

/// A fire, as the beginning of a sentence.
fn named(fire: FireKey, language: Language) -> Phrase<'static> {
    match fire.trigger {
        Trigger::Schedule => language.t("The run scheduled for {}"),
        Trigger::Manual | Trigger::OwnBody => language.t("The manual run of {}"),
        Trigger::Backfill => language.t("The backfill of {}"),
        Trigger::Redrive(_) => language.t("The retry of the failed run of {}"),
        Trigger::Result => language.t("The result notification of {}"),
        Trigger::Period(run) => return language.t("Period {}").with(run.label()),
    }
    .with(rfc3339_ms(fire.due_ms))
}

fn live(live: &LiveFire, state: &TaskState, language: Language) -> String {
    let fire = named(live.fire, language);
    match live.phase {
        Phase::Queued { .. } => language
            .t("{} is waiting for its first attempt, or for the response to it.")
            .with(fire),
        Phase::Claimed { .. } => language.t("{} is in progress (at most once).").with(fire),
        Phase::Running { .. } => job(fire, state.jobs.get(live.fire), language),
        Phase::Retrying { reason, .. } => {
            let next = retry::next_attempt(state, live, language);
            let told = language.t("{} has had {}; the last ended with {}. {}").with(fire);
            let told = told.with(attempts(live.attempts, language)).with(reason.with_cause());
            with_advice(told.with(next), reason, language)
        }
    }
    .into()
}

/// The job's message is left out: an explanation needs only the scope `read`.
fn job(fire: Phrase<'static>, job: Option<&LongJob>, language: Language) -> Phrase<'static> {
    let Some(job) = job else { return fire };
    let told = language
        .t("{} has been running since {}, and times out at {}.")
        .with(fire);
    let mut told = told
        .with(rfc3339_ms(job.accepted_ms))
        .with(rfc3339_ms(job.deadline_ms()));
    if let Some(millionths) = job.progress {
        told = language.t("{} It is {}% done.").with(told).with(millionths / 10_000);
    }
    if let Some(heard_ms) = job.heard_ms {
        told = language
            .t("{} Its last heartbeat was at {}.")
            .with(told)
            .with(rfc3339_ms(heard_ms));
    }
    told
}

fn attempts(count: u16, language: Language) -> Phrase<'static> {
    if count == 1 {
        language.t("1 attempt")
    } else {
        language.t("{} attempts").with(count)
    }
}

fn outcome(outcome: &Outcome, language: Language) -> String {
    let fire = match (outcome.fire.trigger, outcome.count) {
        (Trigger::Schedule, count @ 2..) => language
            .t("{} runs starting at {}")
            .with(count)
            .with(rfc3339_ms(outcome.fire.due_ms)),
        (Trigger::Period(run), count @ 2..) => language.t("{} periods starting with {}").with(count).with(run.label()),
        _ => named(outcome.fire, language),
    };
    let told = match outcome.verdict {
        _ if matches!(outcome.reason, Reason::Missed | Reason::Restored) => {
            return why(outcome.reason, language).with(fire).into();
        }
        Verdict::Delivered => language.t("{}: succeeded at {} after {} ({})."),
        Verdict::Failed => language.t("{}: failed at {} after {} ({})."),
        Verdict::Skipped | Verdict::Cancelled => return why(outcome.reason, language).with(fire).into(),
    };
    let (at, tries) = (rfc3339_ms(outcome.at_ms), attempts(outcome.attempts, language));
    let told = told.with(fire).with(at).with(tries).with(outcome.reason.with_cause());
    with_advice(told, outcome.reason, language).into()
}

/// Names the settings or fields, if they are why an attempt has failed.
fn with_advice(told: Phrase<'static>, reason: Reason, language: Language) -> Phrase<'static> {
    let advice = match reason {
        Reason::None(NoAnswer::NotAllowed) => {
            language.t("{} The address is blocked: see the settings fire.allow_targets and fire.private_targets.")
        }
        Reason::Rejected(_) => language
            .t("{} The response's body did not meet callback.success_if, or did not confirm this run of a batch."),
        Reason::None(NoAnswer::Caused(Cause::ResponseBroken | Cause::ResponseUnfinished)) => {
            language.t("{} The run is in doubt, because its handler had begun. Check its work before you retry it.")
        }
        Reason::JobFailed => language.t("{} The job reported a failure."),
        Reason::JobTimeout => language.t("{} The job reported no result within callback.completion.timeout."),
        Reason::HeartbeatLost => language.t("{} The job sent no report within callback.completion.heartbeat."),
        _ => return told,
    };
    advice.with(told)
}

/// Why a fire had no result.
fn why(reason: Reason, language: Language) -> Phrase<'static> {
    match reason {
        // A new leader cannot tell why the due times before its term did not run.
        Reason::Misfire => language.t("{}: skipped because no node was available, or an earlier run was unfinished."),
        Reason::Overlap => language.t("{}: skipped because an earlier run was still in progress."),
        Reason::Paused => language.t("{}: skipped because the task was paused."),
        Reason::Asked => language.t("{}: skipped at a client's request."),
        Reason::Grace => language.t("{}: skipped because it could not start within the grace period."),
        Reason::Unknown => language
            .t("{}: not sent again because its only attempt may have been delivered (no response was recorded)."),
        Reason::NothingDue => language.t("{}: skipped because no period was due."),
        Reason::Missed => language.t("{}: missed. It runs only if you retry it."),
        Reason::Restored => language.t("{}: in doubt, because it may have run before the restore or import."),
        Reason::WaitingForParent => language.t("{}: still waiting for a task that it needs."),
        Reason::Deleted => language.t("{}: cancelled because the task was deleted."),
        Reason::Updated => language.t("{}: cancelled because the task was replaced."),
        Reason::Gone => language.t("{}: cancelled because the target ended the task."),
        Reason::Cancelled => language.t("{}: cancelled at a client's request."),
        Reason::Http(_) | Reason::None(_) | Reason::Rejected(_) => language.t("{}: ended by its last response."),
        Reason::JobSucceeded | Reason::JobFailed | Reason::JobTimeout | Reason::HeartbeatLost => {
            language.t("{}: ended with its job.")
        }
    }
}

#[cfg(test)]
mod tests;
