//! A reference model of one team's expected runs and periods, which decides independently of xcron which of them are
//! overdue.

use jiff::{SignedDuration, Timestamp};

use super::script::{JOB_TIMEOUT, NIGHTS, Settings, Task, time_of};

const DEFAULT_OVERDUE_MINS: i64 = 15;
/// The default of `needs.alert_after`.
const PARENT_WAIT: SignedDuration = SignedDuration::from_hours(1);
/// How late xcron may notice overdue work, because it checks for it only at intervals.
pub const SLACK: SignedDuration = SignedDuration::from_mins(1);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum State {
    Unsent,
    /// An attempt has failed, and another will follow.
    Retrying,
    /// A long job that began at this time.
    Running(Timestamp),
    /// The attempts are used up, or the job has timed out.
    Failed,
    /// A period whose run the operator has cancelled. The period's work must still be done.
    Cancelled,
    /// The operator has asked for another try after a failure, and no request has arrived yet.
    Redriven,
    /// The item needs no more work since this time: it succeeded, the operator resolved it, or a cancel or a delete
    /// made it unnecessary.
    Closed(Timestamp),
}

/// One run or period.
#[derive(Clone, Debug)]
pub struct Item {
    pub task: Task,
    pub night: i64,
    pub period: Option<&'static str>,
    /// The `webhook-id`, once a request has arrived.
    pub id: Option<String>,
    /// The earliest and latest acceptable due time of the item. The two can differ after an edit or a redrive.
    pub due: [Timestamp; 2],
    pub state: State,
    /// When the next attempt is due. Meaningful only in the state `Retrying`.
    pub retry_at: Timestamp,
    /// Number of times the operator has restarted the item after a failure.
    pub redrives: usize,
}

impl Item {
    pub fn new(task: Task, night: i64, period: Option<&'static str>) -> Self {
        Self {
            task,
            night,
            period,
            id: None,
            due: [time_of(night, 1); 2],
            state: State::Unsent,
            retry_at: Timestamp::MAX,
            redrives: 0,
        }
    }

    pub fn state_at(&self, now: Timestamp) -> State {
        match self.state {
            State::Running(since) if since + JOB_TIMEOUT <= now => State::Failed,
            state => state,
        }
    }

    pub fn closed_at(&self) -> Option<Timestamp> {
        if let State::Closed(at) = self.state {
            Some(at)
        } else {
            None
        }
    }

    pub fn redrive(&mut self, now: Timestamp) {
        if matches!(self.state_at(now), State::Failed | State::Cancelled) {
            (self.redrives, self.due[1]) = (self.redrives + 1, self.due[1].max(now));
        }
        // A job that has timed out is still running at the receiver, so it keeps the state `Running` until the retry's
        // request arrives.
        if matches!(self.state, State::Failed | State::Cancelled) {
            self.state = State::Redriven;
        }
    }

    pub fn is_owed(&self, now: Timestamp) -> bool {
        self.due[0] <= now && self.closed_at().is_none()
    }
}

/// The pauses, deletion and other conditions that the script has applied to one task.
#[derive(Clone, Copy, Default)]
#[expect(clippy::struct_excessive_bools, reason = "they are independent switches")]
pub struct Controls {
    /// The end of the latest pause, which may lie in the past. `Timestamp::MAX` during a pause without an end.
    pub paused_until: Timestamp,
    /// The end of the latest pause that had an explicit end time.
    pub timed_pause_end: Timestamp,
    pub is_flow_paused: bool,
    pub is_deleted: bool,
    pub is_broken: bool,
    pub has_skipped: bool,
    pub is_rescheduled: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    OnTime,
    /// The item is late, but does not count as overdue unless `overdue_after` is set explicitly. The string is the
    /// reason: `job`, `pause` or `parent`.
    Exempt(&'static str),
    /// xcron may or may not report the item as overdue, for example just after the deadline, before its next periodic
    /// check.
    Either,
    Overdue,
    /// xcron must report the item as a failure rather than as overdue.
    Failed,
}

#[derive(Clone)]
pub struct Work {
    pub settings: Settings,
    /// All expected runs and periods. Runs of the nightly report are added only on arrival, because a pause skips them
    /// by design.
    pub items: Vec<Item>,
    pub controls: [Controls; Task::ALL.len()],
}

impl Work {
    pub fn new(settings: Settings) -> Self {
        let days = (0..NIGHTS).zip(["2100-03-30", "2100-03-31", "2100-04-01"]);
        let mut items: Vec<_> = days
            .map(|(night, day)| Item::new(Task::Clearing, night, Some(day)))
            .collect();
        items.push(Item::new(Task::Statement, 1, Some("2100-03")));
        items.extend([Item::new(Task::Order, 0, None), Item::new(Task::Price, 1, None)]);
        Self {
            settings,
            items,
            controls: Default::default(),
        }
    }

    /// The task's items with their indexes, oldest first.
    pub fn of(&self, task: Task) -> impl Iterator<Item = (usize, &Item)> {
        self.items.iter().enumerate().filter(move |(_, item)| item.task == task)
    }

    pub fn reschedule(&mut self, task: Task, hour: i64, now: Timestamp) {
        self.controls[task as usize].is_rescheduled = true;
        for item in self.items.iter_mut().filter(|item| item.task == task) {
            let ([earliest, latest], due) = (item.due, time_of(item.night, hour));
            item.due = if now < earliest {
                [due, due.max(now)]
            } else {
                [earliest.min(due), latest.max(due)]
            };
        }
    }

    /// Models deleting the task. Runs without a period, and periods that are not due yet, no longer need to run.
    /// Periods that are already due must still be done.
    pub fn delete(&mut self, task: Task, now: Timestamp) {
        let controls = &mut self.controls[task as usize];
        (controls.is_deleted, controls.timed_pause_end) = (true, controls.timed_pause_end.min(now));
        for item in self
            .items
            .iter_mut()
            .filter(|item| item.task == task && item.closed_at().is_none())
        {
            item.state = match item.state_at(now) {
                _ if item.period.is_none() || now < item.due[0] => State::Closed(now),
                State::Failed => State::Failed,
                _ => State::Cancelled,
            };
        }
    }

    pub fn redrive_all(&mut self, now: Timestamp) {
        let items = self.items.iter_mut();
        for item in items.filter(|item| !self.controls[item.task as usize].is_deleted) {
            item.redrive(now);
        }
    }

    /// Whether the task is a one-shot whose scheduled run has ended.
    pub fn is_finished(&self, task: Task, now: Timestamp) -> bool {
        let has_ended = |item: &Item| matches!(item.state_at(now), State::Closed(_) | State::Failed);
        matches!(task, Task::Order | Task::Price) && self.of(task).all(|(_, item)| has_ended(item) || item.redrives > 0)
    }

    fn parents(&self, item: &Item) -> impl Iterator<Item = &Item> {
        let days = self.of(Task::Clearing).map(|(_, day)| day);
        days.filter(|day| item.task == Task::Statement && day.night <= item.night)
    }

    /// Returns whether the item is unsent and blocked by its parent task. A deleted parent blocks it for ever.
    fn waits_for_parent(&self, item: &Item) -> bool {
        let is_deleted = self.controls[Task::Clearing as usize].is_deleted;
        item.state == State::Unsent && self.parents(item).any(|day| is_deleted || day.closed_at().is_none())
    }

    /// Whether a job of the task is running, or has timed out and not yet reported.
    fn has_job(&self, task: Task) -> bool {
        self.of(task).any(|(_, item)| matches!(item.state, State::Running(_)))
    }

    /// Returns whether the item can be sent now: no pause, delete, ordering rule, parent or running job blocks it.
    pub fn is_free(&self, item: &Item, now: Timestamp) -> bool {
        let controls = self.controls[item.task as usize];
        let mut earlier = self.of(item.task).filter(|(_, other)| other.night < item.night);
        let is_out_of_order =
            self.settings.is_in_order && item.period.is_some() && earlier.any(|(_, other)| other.is_owed(now));
        let is_held = now < controls.paused_until || controls.is_flow_paused || controls.is_deleted;
        !(is_held || is_out_of_order || self.waits_for_parent(item) || self.has_job(item.task))
    }

    pub fn overdue_after(&self) -> SignedDuration {
        SignedDuration::from_mins(self.settings.overdue_mins.unwrap_or(DEFAULT_OVERDUE_MINS))
    }

    pub fn verdict(&self, item: &Item, now: Timestamp) -> Verdict {
        let (mut shortest, mut longest) = (self.overdue_after(), self.overdue_after());
        // A delete removes `overdue_after` with the rest of the definition, so the default may apply to the periods that are left.
        if self.controls[item.task as usize].is_deleted {
            let default = SignedDuration::from_mins(DEFAULT_OVERDUE_MINS);
            (shortest, longest) = (shortest.min(default), longest.max(default));
        }
        match item.state_at(now) {
            State::Closed(_) => Verdict::OnTime,
            State::Failed => Verdict::Failed,
            State::Redriven => Verdict::Either,
            _ if now < item.due[0] + shortest => Verdict::OnTime,
            state => match self
                .exemption(item, state, now)
                .filter(|_| self.settings.overdue_mins.is_none())
            {
                Some(verdict) => verdict,
                None if item.due[1] + longest + SLACK <= now => Verdict::Overdue,
                None => Verdict::Either,
            },
        }
    }

    /// Returns the verdict for a late item that xcron excuses, or may excuse, while the task has no explicit
    /// `overdue_after`: for example a running job, a pause with an end time, or a wait for another task. `None` if no
    /// excuse applies.
    fn exemption(&self, item: &Item, state: State, now: Timestamp) -> Option<Verdict> {
        let is_recent = |at: Timestamp| now < at + self.overdue_after() + SLACK;
        let controls = self.controls[item.task as usize];
        if let State::Running(since) = state {
            // A job is excused until its task's next due time, which this model knows only for the original schedule.
            let is_recurring = !matches!(item.task, Task::Order | Task::Price) && !controls.is_deleted;
            let has_next_night_come =
                (0..=NIGHTS + 31).any(|night| since < time_of(night, 1) && time_of(night, 1) <= now);
            return Some(if is_recurring && !controls.is_rescheduled && !has_next_night_come {
                Verdict::Exempt("job")
            } else {
                Verdict::Either
            });
        }
        if is_recent(controls.timed_pause_end) {
            // A pause with an end time is a sure excuse only for an item that will start at that end. That excludes a
            // cancelled period, an item that waits for another task, and a manual retry, which a pause does not hold at
            // all.
            let will_start = state != State::Cancelled && item.redrives == 0 && !self.waits_for_parent(item);
            let is_paused = now < controls.timed_pause_end;
            return Some(if will_start && is_paused {
                Verdict::Exempt("pause")
            } else {
                Verdict::Either
            });
        }
        if self.waits_for_parent(item) {
            let latest_due = self
                .parents(item)
                .map(|day| day.due[1])
                .fold(item.due[1], Timestamp::max);
            // Waiting for another task is a sure excuse only if nothing else delays the item: its own task was not
            // paused or skipped, and its flow is not paused.
            let only_waits = controls.paused_until < item.due[0] && !controls.has_skipped && !controls.is_flow_paused;
            if only_waits && now < item.due[0] + PARENT_WAIT {
                return Some(Verdict::Exempt("parent"));
            }
            return (now < latest_due + PARENT_WAIT + SLACK).then_some(Verdict::Either);
        }
        let has_just_become_ready = self.parents(item).filter_map(Item::closed_at).any(is_recent);
        let is_catching_up = self.of(item.task).any(|(_, other)| match other.state_at(now) {
            State::Running(_) => state != State::Cancelled,
            State::Closed(at) => state == State::Unsent && is_recent(at),
            _ => false,
        });
        (has_just_become_ready || is_catching_up).then_some(Verdict::Either)
    }
}
