//! The law: each run is done once, or is listed as not done, counted in an alert, and open until it is covered or resolved.
//! What the operator has asked to skip or to repeat is excused.

use std::collections::{BTreeMap, BTreeSet};

use jiff::Timestamp;
use serde_json::Value;

use crate::campaign::judge::api::{TASK, in_ticks, items, text, time};
use crate::campaign::judge::play::{Fault, Play, Seen};
use crate::campaign::judge::script::Story;

/// What the task's history says of one due time.
struct Outcome {
    id: Option<String>,
    due: Timestamp,
    at: Timestamp,
    trigger: String,
    verdict: String,
    reason: String,
}

impl Outcome {
    fn describe(&self) -> String {
        let Self {
            trigger,
            verdict,
            reason,
            ..
        } = self;
        let (id, due, at) = (self.id.as_deref().unwrap_or("-"), in_ticks(self.due), in_ticks(self.at));
        format!("{id:.6} ({trigger} {due}) is {verdict} as {reason} at {at}")
    }
}

/// What the operator reads in the end.
#[derive(Default)]
pub struct Listing {
    /// Oldest first.
    outcomes: Vec<Outcome>,
    open: Vec<Value>,
}

impl Play {
    pub async fn read_listing(&mut self) -> Listing {
        if self.expected.is_deleted {
            return Listing::default();
        }
        let (mut fires, mut query) = (Vec::new(), Some(String::new()));
        while let Some(token) = query {
            let Ok(page) = self.api.get(&format!("{TASK}/fires?{token}")).await else {
                self.fail(Fault::Vanished, "the task is gone before its `retention`".to_owned());
                break;
            };
            fires.extend_from_slice(items(&page["fires"]));
            query = page["next_page_token"]
                .as_str()
                .map(|token| format!("page_token={token}"));
        }
        let mut outcomes = Vec::new();
        for fire in fires.iter().rev() {
            let [first, at] = ["due_at", "at"].map(|name| time(&fire[name]).expect(name));
            let later = self.expected.scheduled.keys().copied().filter(|due| *due > first);
            let dues = std::iter::once(first)
                .chain(later)
                .zip(0..fire["dues"].as_u64().unwrap_or(1));
            outcomes.extend(dues.map(|(due, _)| Outcome {
                id: fire["fire_id"].as_str().filter(|_| due == first).map(str::to_owned),
                due,
                at,
                trigger: text(&fire["trigger"]).to_owned(),
                verdict: text(&fire["verdict"]).to_owned(),
                reason: text(&fire["reason"]).to_owned(),
            }));
        }
        // A due time that was given up in advance accounts for no run that came due later.
        outcomes.retain(|outcome| outcome.due <= outcome.at);
        for outcome in outcomes.iter().filter(|outcome| outcome.verdict != "delivered") {
            self.reach(&outcome.reason);
            self.log(format_args!("listed: {}", outcome.describe()));
        }
        Listing {
            outcomes,
            open: self.api.open_failures().await,
        }
    }

    /// `counts` are those of all messages in the chat.
    pub fn judge(&mut self, listing: &Listing, counts: &[Value]) {
        let law = Law { play: self, listing };
        let mut found = law.repeated();
        if !self.expected.is_deleted {
            found.extend(law.vanished().map(|what| (Fault::Vanished, what)));
            found.extend(law.not_alerted(counts).map(|what| (Fault::NotAlerted, what)));
            for outcome in &listing.outcomes {
                found.extend(law.fault_of(outcome).map(|fault| (fault, outcome.describe())));
            }
        }
        for (fault, what) in found {
            self.fail(fault, what);
        }
    }
}

struct Law<'a> {
    play: &'a Play,
    listing: &'a Listing,
}

impl Law<'_> {
    fn repeated(&self) -> Vec<(Fault, String)> {
        let wrong = self.play.seen.iter().filter_map(|(id, seen)| {
            let allowed = self.play.expected.runs.get(&seen.due).map_or(0, |runs| runs.allowed);
            let ids = self.play.seen.values().filter(|other| other.due == seen.due).count();
            let fault = if allowed == 0 {
                Fault::Unasked
            } else if seen.done_by.len() > 1 + seen.takeovers || self.done(seen.due).count() > allowed {
                Fault::Twice
            } else if ids > allowed {
                Fault::Renamed
            } else {
                return None;
            };
            Some((
                fault,
                format!("{id:.6} of {}, for which {allowed} runs were asked", in_ticks(seen.due)),
            ))
        });
        wrong.collect()
    }

    /// The ids under which this due time was done.
    fn done(&self, due: Timestamp) -> impl Iterator<Item = &String> {
        let seen = self.play.seen.iter();
        seen.filter(move |(_, seen)| seen.due == due && !seen.done_by.is_empty())
            .map(|(id, _)| id)
    }

    fn vanished(&self) -> Option<String> {
        self.play.expected.runs.iter().find_map(|(due, runs)| {
            let listed = self
                .listing
                .outcomes
                .iter()
                .filter(|outcome| outcome.due == *due && outcome.verdict != "delivered");
            let ids: BTreeSet<&String> = listed
                .clone()
                .flat_map(|outcome| &outcome.id)
                .chain(self.done(*due))
                .collect();
            let known = ids.len()
                + listed
                    .filter(|outcome| outcome.id.is_none() && outcome.trigger != "redrive")
                    .count();
            (known < runs.owed)
                .then(|| format!("{known} of {} runs of {} are done or listed", runs.owed, in_ticks(*due)))
        })
    }

    fn is_owed(&self, outcome: &Outcome) -> bool {
        outcome.trigger != "schedule" || self.play.expected.scheduled.get(&outcome.due) == Some(&true)
    }

    /// Whether it opens a failure. To schedule a one-shot anew is to ask for the end of its run.
    fn is_failure(&self, outcome: &Outcome) -> bool {
        let is_recurring = self.play.report.script.story != Story::Order;
        outcome.verdict == "failed" || outcome.reason == "updated" && is_recurring && self.is_owed(outcome)
    }

    fn not_alerted(&self, counts: &[Value]) -> Option<String> {
        let mut owed = BTreeMap::from([("heartbeat_lost", self.play.reruns_in_doubt)]);
        for outcome in &self.listing.outcomes {
            let is_lost = match outcome.reason.as_str() {
                "overlap" => self.play.report.script.settings.overlap != "skip",
                reason => matches!(reason, "misfire" | "grace" | "unknown"),
            };
            let is_needless = outcome.reason == "updated" && self.is_covered(outcome);
            if self.is_failure(outcome) && !is_needless || is_lost && self.is_owed(outcome) {
                *owed.entry(&outcome.reason).or_default() += 1;
            }
        }
        owed.into_iter().find_map(|(reason, runs)| {
            let its = counts
                .iter()
                .filter(|count| count["reason"] == reason && count["kind"] != "recovered");
            let told: u64 = its.filter_map(|count| count["count"].as_u64()).sum();
            (told < runs as u64).then(|| {
                format!(
                    "the chat counts {told} of {runs} runs with {reason}: {}",
                    Value::from(counts)
                )
            })
        })
    }

    fn fault_of(&self, outcome: &Outcome) -> Option<Fault> {
        if self.is_owed(outcome) && !self.has_cause(outcome) {
            return Some(Fault::Dropped);
        }
        if !self.is_failure(outcome) {
            return None;
        }
        let is_its = |open: &Value| match &outcome.id {
            Some(id) => open["fire_id"] == *id,
            None => time(&open["due_at"]) == Some(outcome.due),
        };
        let is_resolved = self.play.expected.resolved.iter().any(is_its);
        if self.listing.open.iter().any(is_its) {
            let is_settled = outcome.id.is_some() && (is_resolved || self.is_known_as_done(outcome));
            return is_settled.then_some(Fault::StillOpen);
        }
        (!is_resolved && !self.is_covered(outcome) && !self.is_made_up_for(outcome)).then_some(Fault::NotOpen)
    }

    /// Whether a success has closed the failure. No script's callback names its date, so only the newest due time counts.
    fn is_made_up_for(&self, failure: &Outcome) -> bool {
        let is_later_success =
            |other: &Outcome| other.verdict == "delivered" && other.due > failure.due && other.at >= failure.at;
        let is_closable =
            matches!(failure.trigger.as_str(), "schedule" | "redrive") && failure.reason != "heartbeat_lost";
        is_closable && self.listing.outcomes.iter().any(is_later_success)
    }

    fn is_covered(&self, outcome: &Outcome) -> bool {
        let covers = |seen: &Seen| {
            seen.due == outcome.due
                || self.play.report.script.story == Story::Order && seen.due > outcome.due
                || seen
                    .from
                    .is_some_and(|from| from < outcome.due && outcome.due < seen.due)
        };
        self.play
            .seen
            .values()
            .any(|seen| !seen.done_by.is_empty() && covers(seen))
    }

    /// Whether the operator or the task's policy has allowed a run to end in this way.
    fn has_cause(&self, outcome: &Outcome) -> bool {
        match outcome.reason.as_str() {
            "paused" | "asked" | "deleted" => false,
            // A redrive is dropped when another run has done its work.
            "cancelled" if outcome.trigger == "redrive" && self.is_covered(outcome) => true,
            reason @ ("cancelled" | "updated") => self.play.expected.endings.contains(&(outcome.at, reason)),
            // Nobody is told of this skip, and a backfill never costs a scheduled run.
            "overlap" if self.play.report.script.settings.overlap == "skip" => {
                self.listing.outcomes.iter().any(|other| {
                    // A job in doubt may run beyond its verdict.
                    let was_open =
                        other.due <= outcome.at && (outcome.due <= other.at || other.reason == "heartbeat_lost");
                    was_open && other.trigger != "backfill" && other.verdict != "skipped"
                })
            }
            _ => true,
        }
    }

    /// Whether xcron has heard of this run's success, or has delivered a backfill of it since its last failure.
    fn is_known_as_done(&self, failure: &Outcome) -> bool {
        let seen = failure.id.as_ref().and_then(|id| self.play.seen.get(id));
        let mut since = self
            .listing
            .outcomes
            .iter()
            .rev()
            .take_while(|later| later.id != failure.id);
        seen.is_some_and(|seen| seen.is_confirmed)
            || failure.trigger == "schedule"
                && since.any(|later| {
                    later.due == failure.due && later.trigger == "backfill" && later.verdict == "delivered"
                })
    }
}
