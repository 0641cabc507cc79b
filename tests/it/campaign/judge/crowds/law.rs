//! Compares what one team's receivers have seen with what its chat and `check --details` say.
//!
//! A task is *troubled* from the tick at which it is overdue or has failed, until its receiver accepts it. A review in
//! the background can write a message just before a tick, so a message must be true at its tick or at the one before.

use std::collections::BTreeMap;

use jiff::SignedDuration;

use super::script::{Script, Step, Wave};
use crate::campaign::judge::chats::script::{Target, elapsed, ticks};
use crate::campaign::judge::trial::Transcript;

const UNNAMED: &str = "newly failing tasks that the chat does not name";
const UNNAMED_IN_CHECK: &str = "newly failing tasks that check does not name";
const WRONG_ORDER: &str = "new tasks with a period behind others";
const NOT_NEW: &str = "old failures that are called new";
const LATE_CAUSE: &str = "new causes that wait";
const WRONG_COUNT: &str = "wrong counts";
const NOT_WORSE: &str = "incidents that are called worse without more work";
const FALSE_ALL_CLEAR: &str = "false all-clears";
const FALSE_RECOVERY: &str = "recoveries without a success";
const SHRINKING_AGE: &str = "ages that shrink";
const STALE: &str = "missing all-clears";
const FLOOD: &str = "too many messages";
pub const FAULTS: [&str; 12] = [
    UNNAMED,
    UNNAMED_IN_CHECK,
    WRONG_ORDER,
    NOT_NEW,
    LATE_CAUSE,
    WRONG_COUNT,
    NOT_WORSE,
    FALSE_ALL_CLEAR,
    FALSE_RECOVERY,
    SHRINKING_AGE,
    STALE,
    FLOOD,
];

/// A deadline passes a minute before a tick, so this many ticks later 11 of the 15 minutes are gone.
const DEADLINE: usize = 2;
/// If more tasks than this begin to fail within ten minutes, some of them may only be counted.
const NAMES_MAX: usize = 100;
/// An incident that has come and gone twice is over only after this time.
const UNSTABLE: usize = ticks(75);

struct Task {
    wave: Wave,
    due_tick: usize,
    troubled_from: usize,
    is_accepted: bool,
    done_at: Option<usize>,
    is_named: bool,
    is_named_in_check: bool,
}

impl Task {
    fn is_troubled(&self, tick: usize) -> bool {
        self.troubled_from <= tick && self.done_at.is_none_or(|done| done > tick)
    }
}

/// What the chat knows of an open incident.
#[derive(Clone, Copy)]
struct Incident {
    opened_at: usize,
    /// The fewest tasks that can have been troubled when the last message was written.
    troubled: usize,
    is_unstable: bool,
}

pub struct Team {
    pub namespace: String,
    pub log: Transcript,
    /// The `host:port` of each target.
    hosts: Vec<String>,
    now: usize,
    tasks: BTreeMap<String, Task>,
    /// By `Target`.
    incidents: [Option<Incident>; 2],
    /// The tick and the text of each message.
    messages: Vec<(usize, String)>,
    steps_taken: usize,
    /// The tick before a restore, and the number of tasks that are troubled right after that restore.
    restore: Option<(usize, usize)>,
}

impl Team {
    pub fn new(namespace: String, script: &Script, hosts: &[String]) -> Self {
        let mut tasks = BTreeMap::new();
        for &(due_tick, step) in &script.steps {
            let Step::Fail(wave) = step else { continue };
            for id in wave.ids(due_tick) {
                let task = Task {
                    wave,
                    due_tick,
                    troubled_from: due_tick + wave.grace(),
                    is_accepted: false,
                    done_at: None,
                    is_named: false,
                    is_named_in_check: false,
                };
                tasks.insert(id, task);
            }
        }

        Self {
            namespace,
            log: Transcript::default(),
            hosts: hosts.to_vec(),
            now: 0,
            tasks,
            incidents: [None; 2],
            messages: Vec::new(),
            steps_taken: 0,
            restore: None,
        }
    }

    pub fn has_open_incident(&self) -> bool {
        self.incidents.iter().any(Option::is_some)
    }

    pub fn awaits_name_in_check(&self) -> bool {
        let mut unnamed = self.tasks.values().filter(|task| !task.is_named_in_check);
        unnamed.any(|task| task.is_troubled(self.now) && self.now <= task.troubled_from + DEADLINE)
    }

    pub fn begin_tick(&mut self, now: usize, steps: &[Step]) {
        self.now = now;
        self.steps_taken += steps.len();
        for step in steps {
            self.log.log(elapsed(now), format_args!("{step:?}"));
            self.log.reach(&format!("{step:?}"));
            if let Step::Repair(wave) = step {
                for task in self.tasks.values_mut() {
                    task.is_accepted |= task.due_tick == *wave;
                }
            }
        }
    }

    /// A restore puts each unfinished period in doubt, so it has failed by the next tick, even if it is not overdue yet.
    pub fn begin_restore(&mut self) {
        let mut troubled = 0;
        for task in self.tasks.values_mut() {
            let is_in_doubt = task.wave.has_period && task.due_tick <= self.now && task.done_at.is_none();
            troubled += usize::from(is_in_doubt || task.is_troubled(self.now));
            if is_in_doubt {
                task.troubled_from = task.troubled_from.min(self.now + 1);
            }
        }
        self.restore = Some((self.now, troubled));
    }

    /// Records a run of the task, and returns the status of the response.
    pub fn receive(&mut self, id: &str) -> u16 {
        let task = self.tasks.get_mut(id).expect("a task of the script");
        if !task.is_accepted {
            return task.wave.status;
        }
        task.done_at.get_or_insert(self.now);
        200
    }

    fn fail(&mut self, fault: &'static str, what: impl std::fmt::Display) {
        self.log.fail(elapsed(self.now), fault, what);
    }

    /// The fewest and the most tasks that can have been troubled when the message of this tick was written.
    fn troubled(&self, targets: &[Target]) -> (usize, usize) {
        let (mut before, mut after, mut throughout) = (0, 0, 0);
        for task in self.tasks.values().filter(|task| targets.contains(&task.wave.target)) {
            before += usize::from(task.is_troubled(self.now - 1));
            after += usize::from(task.is_troubled(self.now));
            throughout += usize::from(task.is_troubled(self.now - 1) && !task.is_accepted);
        }

        let is_repairing = throughout < before;
        (if is_repairing { throughout } else { before }, before.max(after))
    }

    /// Records a message, and checks that it was true when it was written.
    pub fn hear(&mut self, text: &str) {
        // A restarted or restored node may repeat its last message.
        if self.messages.last().is_some_and(|(_, last)| last == text) {
            return;
        }
        self.messages.push((self.now, text.to_owned()));

        let paragraphs: Vec<&str> = text.split("\n\n").collect();
        let mut lines: Vec<&str> = paragraphs.iter().filter_map(|part| part.lines().next()).collect();
        lines.extend(text.lines().filter(|line| line.starts_with("Newly")));
        let shown: Vec<String> = lines.iter().map(|line| line.chars().take(200).collect()).collect();
        self.log
            .log(elapsed(self.now), format_args!("chat: {}", shown.join("\n")));

        for target in Target::ALL {
            let host = &self.hosts[target as usize];
            let headline = lines[1..].iter().find(|line| line.contains(host));
            self.check_incident(target, headline.copied());
        }
        self.check_count(text);
        self.check_new_names(text);

        for (id, task) in &mut self.tasks {
            task.is_named |= text.contains(id.as_str());
        }
    }

    fn check_incident(&mut self, target: Target, headline: Option<&str>) {
        let (fewest, most) = self.troubled(&[target]);
        let known = self.incidents[target as usize].take();
        let status = headline.and_then(|line| line.split(": ").next());
        let Some(status) = status.filter(|status| !["Resolved", "Happened"].contains(status)) else {
            if fewest > 0 && (known.is_some() || headline.is_some()) {
                self.fail(FALSE_ALL_CLEAR, format_args!("{target:?} has {fewest} troubled tasks"));
            }
            return;
        };

        if status.starts_with("Worse") {
            self.log.reach("Worse");
            if known.is_none_or(|known| most <= known.troubled) {
                self.fail(NOT_WORSE, format_args!("{target:?}"));
            }
        }

        let opened_at = known.map_or(self.now, |known| known.opened_at);
        if let Some((_, age)) = status.split_once("for ") {
            let age: SignedDuration = age.parse().expect(status);
            let age = ticks(usize::try_from(age.as_mins()).expect("it is positive"));
            if opened_at + age + 1 < self.now {
                self.fail(
                    SHRINKING_AGE,
                    format_args!("{target:?} opened at {}", elapsed(opened_at)),
                );
            }
        }

        self.incidents[target as usize] = Some(Incident {
            opened_at,
            troubled: fewest,
            is_unstable: status.starts_with("Unstable"),
        });
    }

    /// Checks a line such as `Open: 1 incident, with at least 40 overdue, 2 failed.`
    fn check_count(&mut self, text: &str) {
        let (fewest, most) = self.troubled(&Target::ALL);
        let summary = text.lines().find(|line| line.starts_with("Open: ")).unwrap_or_default();
        let (_, totals) = summary.split_once("with ").unwrap_or_default();
        let numbers = totals
            .split(' ')
            .filter_map(|word| word.replace(',', "").parse::<usize>().ok());
        let count: usize = numbers.sum();

        let is_repairing = self
            .tasks
            .values()
            .any(|task| task.is_accepted && task.is_troubled(self.now - 1));
        let is_true = if totals.contains("at least") {
            count <= most
        } else if is_repairing {
            (fewest..=most).contains(&count)
        } else {
            // A review can also come between a restore and the next tick, and is heard before or after that tick begins.
            let after_restore = [Some((self.now - 1, count)), Some((self.now, count))];
            [fewest, most].contains(&count) || after_restore.contains(&self.restore)
        };
        if !is_true {
            self.fail(WRONG_COUNT, format_args!("{count} instead of {fewest} to {most}"));
        }

        if text.starts_with("xcron: all clear") {
            self.log.reach("all clear");
        }
        if text.contains("runs succeed again") && self.tasks.values().all(|task| task.done_at.is_none()) {
            self.fail(FALSE_RECOVERY, "");
        }
    }

    fn check_new_names(&mut self, text: &str) {
        for list in text.lines().filter_map(|line| line.strip_prefix("Newly affected: ")) {
            let tasks: Vec<&Task> = list.split(", ").filter_map(|id| self.tasks.get(id)).collect();
            let is_in_order = tasks.is_sorted_by_key(|task| !task.wave.has_period);
            let has_old = tasks
                .iter()
                .any(|task| task.is_named || task.troubled_from + 2 * DEADLINE < self.now);

            if !is_in_order {
                self.fail(WRONG_ORDER, list);
            }
            if has_old {
                self.fail(NOT_NEW, list);
            }
        }
    }

    /// Checks the law, once all requests and messages of the tick have arrived. `details` is the output of `check`.
    pub fn end_tick(&mut self, details: &str) {
        let prefix = format!("Namespace {}: Task ", self.namespace);
        for line in details.lines() {
            let id = line.split_once(&prefix).and_then(|(_, rest)| rest.split(' ').next());
            if let Some(task) = id.and_then(|id| self.tasks.get_mut(id)) {
                task.is_named_in_check |= task.is_troubled(self.now);
            }
        }

        self.check_names();
        self.check_new_causes();
        self.check_all_clears();

        // A wave may be announced, and then be called worse. A repair may end it. The rest is for a reminder.
        if self.messages.len() > 2 * self.steps_taken + 1 {
            self.fail(FLOOD, self.messages.len());
        }
    }

    /// Checks the tasks whose deadline ends with this tick.
    fn check_names(&mut self) {
        let now = self.now;
        let recent = || {
            let tasks = self.tasks.values();
            tasks.filter(|task| (now.saturating_sub(2 * DEADLINE)..=now).contains(&task.troubled_from))
        };
        let recent_with_period = recent().filter(|task| task.wave.has_period).count();
        let recent_count = recent().count();
        let (_, crowd) = self.troubled(&Target::ALL);

        for (id, task) in &self.tasks {
            let rivals = if task.wave.has_period {
                recent_with_period
            } else {
                recent_count
            };
            if task.troubled_from + DEADLINE != now || !task.is_troubled(now) || rivals > NAMES_MAX {
                continue;
            }

            for (is_named, fault) in [(task.is_named, UNNAMED), (task.is_named_in_check, UNNAMED_IN_CHECK)] {
                if !is_named {
                    self.log.fail(elapsed(now), fault, format_args!("{id}, one of {crowd}"));
                }
            }
            if crowd > 200 {
                self.log.reach("named beside hundreds");
            }
        }
    }

    /// A status that a target has never returned before is announced at once, unless a message has just been sent.
    fn check_new_causes(&mut self) {
        if self.messages.last().is_some_and(|(heard_at, _)| *heard_at == self.now) {
            return;
        }

        let cause_of = |task: &Task| (task.wave.target, task.wave.status);
        let mut known = Vec::new();
        let mut new = Vec::new();
        for task in self.tasks.values() {
            if task.troubled_from < self.now {
                known.push(cause_of(task));
            } else if task.is_troubled(self.now) {
                new.push(cause_of(task));
            }
        }
        if let Some(cause) = new.iter().find(|cause| !known.contains(cause)) {
            self.fail(LATE_CAUSE, format_args!("{cause:?}"));
        }
    }

    fn check_all_clears(&mut self) {
        for target in Target::ALL {
            let Some(incident) = self.incidents[target as usize] else {
                continue;
            };
            let wait = if incident.is_unstable { UNSTABLE } else { ticks(20) };
            let mut tasks = self.tasks.values().filter(|task| task.wave.target == target);
            if !tasks.any(|task| (self.now.saturating_sub(wait)..=self.now).any(|tick| task.is_troubled(tick))) {
                self.fail(STALE, format_args!("{target:?}"));
            }
        }
    }
}
