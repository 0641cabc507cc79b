//! Compares what one team's receivers have seen with what its chat and the operator's chat were told.

use super::message::{Message, Status};
use super::script::{Alerting, HOUR, OneShots, REPAIR_TICK, Settings, Step, Target, elapsed, ticks};
use super::work::{FLAPPING_GAP, RECOVERY, Work};
use crate::campaign::judge::trial::Transcript;

const SILENT: &str = "new trouble without a message";
const SILENT_BESIDE_OLD: &str = "new trouble beside old trouble without a message";
const UNWATCHED: &str = "trouble without a working chat that the operator does not hear of";
const UNWATCHED_BRIEFLY: &str = "brief trouble without a working chat that nobody hears of";
const FORGOTTEN: &str = "working chats that do not know of unfinished work";
const FALSE_ALL_CLEAR: &str = "false all-clears";
const FLAPPING_OVER: &str = "unstable causes that were called over";
const STALE: &str = "missing all-clears";
const NEEDLESS: &str = "alarms without trouble";
const WRONG_CHAT: &str = "reports to the wrong chat";
const FLOOD: &str = "too many messages";
pub const FAULTS: [&str; 11] = [
    SILENT,
    SILENT_BESIDE_OLD,
    UNWATCHED,
    UNWATCHED_BRIEFLY,
    FORGOTTEN,
    FALSE_ALL_CLEAR,
    FLAPPING_OVER,
    STALE,
    NEEDLESS,
    WRONG_CHAT,
    FLOOD,
];

const DEADLINE: usize = ticks(15);
/// After so long without a change, a cause is certainly no longer unstable.
const STABLE: usize = ticks(75);
/// An episode may be announced, get worse, and end.
const MESSAGES_PER_EPISODE: usize = 3;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Chat {
    Team,
    Operator,
}

/// A chat's last word on the work at one target.
#[derive(Clone, Copy)]
struct Word {
    status: Status,
    heard_at: usize,
    /// Whether the word was "failing now", and has been true ever since.
    covers_new_trouble: bool,
}

/// One target's work, and what the chats know of it.
struct Cause {
    work: Work,
    /// By `Chat`.
    words: [Option<Word>; 2],
    /// The tick of the oldest trouble that still needs a message.
    untold_since: Option<usize>,
}

pub struct Team {
    pub namespace: String,
    pub log: Transcript,
    alerting: Alerting,
    has_daily_jobs: bool,
    /// By `Target`.
    causes: [Cause; 2],
    /// The response during the chat's latest outage, and the tick at which that is over.
    chat_outage: (Option<u16>, usize),
    /// Since when the team's chat has had no all-clear.
    open_since: Option<usize>,
    messages: usize,
    /// The messages that reminders, outages of the chat and the names of further jobs justify.
    extra_messages: usize,
}

impl Team {
    pub fn new(namespace: String, settings: Settings) -> Self {
        let shop_grace = match settings.one_shots {
            OneShots::Orders => ticks(15),
            OneShots::Prices => 0,
            OneShots::Mails => ticks(10),
        };
        let has_no_chat = matches!(settings.alerting, Alerting::DeadChat | Alerting::NoRule);
        Self {
            namespace,
            log: Transcript::default(),
            alerting: settings.alerting,
            has_daily_jobs: settings.has_daily_jobs,
            causes: [shop_grace, ticks(15)].map(|grace| Cause {
                work: Work::new(grace),
                words: [None; 2],
                untold_since: None,
            }),
            chat_outage: (Some(404), if has_no_chat { usize::MAX } else { 0 }),
            open_since: None,
            messages: 0,
            extra_messages: 0,
        }
    }

    pub fn work(&mut self, target: Target) -> &mut Work {
        &mut self.causes[target as usize].work
    }

    /// The status with which the chat responds. `None` if it closes the connection.
    pub fn chat_response(&self, now: usize) -> Option<u16> {
        if now < self.chat_outage.1 {
            self.chat_outage.0
        } else {
            Some(200)
        }
    }

    /// Changes the receivers or the chat. Returns whether the team now retries its one-shots.
    pub fn take(&mut self, now: usize, step: Step) -> bool {
        self.log.log(elapsed(now), format_args!("{step:?}"));
        self.log.reach(&format!("{step:?}"));
        match step {
            Step::Outage(target, status, length) => self.work(target).outage = (status, now + length),
            Step::StuckRun => self.work(Target::Shop).is_next_run_stuck = true,
            Step::ChatOutage(response, length) => {
                self.chat_outage = (response, REPAIR_TICK.min(now + length));
                self.extra_messages += 2;
            }
            Step::Repair if self.work(Target::Shop).is_down(now) => {}
            Step::Repair => {
                self.work(Target::Shop).accept_stuck_runs();
                return true;
            }
        }
        false
    }

    /// Records a message, and checks that it was true when it was written.
    pub fn hear(&mut self, now: usize, chat: Chat, message: &Message) {
        let at = elapsed(now);
        let (own, foreign): (Vec<_>, Vec<_>) = message
            .entries
            .iter()
            .partition(|entry| entry.namespace == self.namespace);
        if chat == Chat::Team {
            let lines: Vec<&str> = own.iter().map(|entry| entry.line.as_str()).collect();
            self.log
                .log(&at, format_args!("chat: {}\n{}", message.title, lines.join("\n")));
            self.log.reach("message");
            self.messages += 1;
            self.open_since = if message.is_all_clear {
                None
            } else {
                self.open_since.or(Some(now))
            };
        }
        let misdirected = match chat {
            Chat::Team => foreign.first(),
            Chat::Operator if self.alerting == Alerting::WorkingChat => own.first(),
            Chat::Operator => None,
        };
        if let Some(entry) = misdirected {
            self.log.fail(&at, WRONG_CHAT, &entry.line);
        }

        let written = now - message.age;
        let is_responsible = chat == Chat::Team || self.alerting == Alerting::NoRule;
        for (target, Cause { work, words, .. }) in Target::ALL.into_iter().zip(&mut self.causes) {
            let entries = own.iter().filter(|entry| entry.target == Some(target));
            let status = entries.map(|entry| entry.status).max();
            let word = &mut words[chat as usize];
            if status != word.map(|word| word.status) {
                if chat == Chat::Operator {
                    self.log
                        .log(&at, format_args!("operator's chat: {target:?} is {status:?}"));
                }
                if let Some(status) = status {
                    self.log.reach(&format!("{chat:?} hears {status:?}"));
                }
            }
            // Each message lists all open incidents, so it also withdraws the word on a cause that it leaves out.
            *word = status.map(|status| Word {
                status,
                heard_at: now,
                covers_new_trouble: status >= Status::Failing,
            });

            let is_called_over = status == Some(Status::Over) || message.is_all_clear && is_responsible;
            // The operator takes over from a dead chat only during or after the first episode.
            let flaps_min = if self.alerting == Alerting::DeadChat { 4 } else { 3 };
            let is_flapping = work.flaps >= flaps_min && now - work.last_new_trouble <= FLAPPING_GAP;
            // A review in the background may have written the message just before this tick.
            if is_called_over && work.troubled(written.saturating_sub(1), written) > 0 {
                self.log.fail(&at, FALSE_ALL_CLEAR, format_args!("{target:?}"));
            } else if is_called_over && is_flapping && self.alerting != Alerting::FailingChat {
                self.log.fail(&at, FLAPPING_OVER, format_args!("{target:?}"));
            }

            let has_had_trouble = work.episodes > 0 || work.troubled(now, now) > 0;
            if status.is_some() && !has_had_trouble {
                self.log.fail(&at, NEEDLESS, format_args!("{target:?}"));
            }
        }
    }

    /// Checks the law, once all requests and messages of the tick have arrived.
    pub fn end_tick(&mut self, now: usize) {
        for target in Target::ALL {
            self.check_new_trouble_is_told(now, target);
            self.check_last_words(now, target);
        }
        if self
            .open_since
            .is_some_and(|since| [HOUR, 4 * HOUR].contains(&(now - since)))
        {
            self.extra_messages += 1;
        }
    }

    /// Whether the team's chat has worked for long enough to have caught up.
    fn has_working_chat(&self, now: usize) -> bool {
        now.saturating_sub(DEADLINE) >= self.chat_outage.1
    }

    fn check_new_trouble_is_told(&mut self, now: usize, target: Target) {
        let has_working_chat = self.has_working_chat(now);
        let Cause {
            work,
            words,
            untold_since,
        } = &mut self.causes[target as usize];
        let is_new = work.end_tick(now);
        let troubled = work.troubled(now, now);
        if is_new || troubled != work.troubled(now - 1, now - 1) {
            self.log.log(
                elapsed(now),
                format_args!("{target:?} has {troubled} overdue or failed"),
            );
        }

        let has_lasted = |since: Option<usize>, length| since.is_some_and(|since| now - since >= length);
        for word in words.iter_mut().flatten() {
            let is_outdated = if word.status == Status::Unstable {
                has_lasted(work.good_since, STABLE) || work.is_down(now) && has_lasted(work.bad_since, STABLE)
            } else {
                has_lasted(work.good_since, RECOVERY)
            };
            word.covers_new_trouble &= !is_outdated;
        }
        if is_new {
            untold_since.get_or_insert(now);
            self.extra_messages += usize::from(self.has_daily_jobs && target == Target::Ledger);
        }

        let Some(since) = *untold_since else { return };
        // While the receiver is down, only "failing now" will do.
        let is_told = |word: &Word| word.covers_new_trouble || word.heard_at >= since && !work.is_down(now);
        if words.iter().flatten().any(is_told) {
            *untold_since = None;
        } else if now - since >= DEADLINE {
            let fault = if !has_working_chat && work.troubled(since, since + 1) == 0 {
                UNWATCHED_BRIEFLY
            } else if !has_working_chat {
                UNWATCHED
            } else if work.troubled(since - 1, since) > 0 {
                SILENT_BESIDE_OLD
            } else {
                SILENT
            };
            self.log
                .fail(elapsed(now), fault, format_args!("{target:?} since {}", elapsed(since)));
            *untold_since = None;
        }
    }

    /// Checks that unfinished work is known as open, and finished work is not.
    fn check_last_words(&mut self, now: usize, target: Target) {
        let has_working_chat = self.has_working_chat(now);
        let Cause { work, words, .. } = &self.causes[target as usize];
        let [team, operator] = words.map(|word| word.map_or(Status::Over, |word| word.status));

        if work.troubled(now.saturating_sub(DEADLINE), now) > 0 && team < Status::Stuck {
            if has_working_chat {
                self.log.fail(elapsed(now), FORGOTTEN, format_args!("{target:?}"));
            } else if operator < Status::Stuck {
                self.log.fail(elapsed(now), UNWATCHED, format_args!("{target:?}"));
            }
        }

        let status = if has_working_chat { team.max(operator) } else { operator };
        let true_for = match status {
            Status::NotFollowed | Status::Over => return,
            Status::Failing | Status::Stuck => RECOVERY,
            Status::Unstable | Status::Unconfirmed => STABLE,
        };
        if work.calm_for(now) > true_for + DEADLINE {
            self.log.fail(
                elapsed(now),
                STALE,
                format_args!("{target:?} is still called {status:?}"),
            );
        }
    }

    pub fn check_message_count(&mut self, now: usize) {
        let episodes: usize = self.causes.iter().map(|cause| cause.work.episodes).sum();
        let allowed = MESSAGES_PER_EPISODE * episodes + self.extra_messages;
        if allowed == 0 {
            self.log.reach("calm day");
        }
        if self.messages > allowed {
            self.log.fail(
                elapsed(now),
                FLOOD,
                format_args!("{} instead of {allowed}", self.messages),
            );
        }
    }
}
