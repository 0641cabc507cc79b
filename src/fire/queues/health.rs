//! What the recent attempts of a flow tell about its target, and how many requests it may therefore have.

use std::time::Duration;

/// Permits for a target that does not answer. They test whether it has recovered.
pub const PROBES: usize = 4;
/// Consecutive attempts without an answer after which a target counts as silent.
pub(super) const SILENCES: u32 = 3;
/// After so many answers, a target is expected to answer again after a pause.
pub(super) const ANSWERS_TRUSTED: u32 = 4;
/// So many answers make up for one request that hung. A target with more such requests than that becomes erratic.
const HUNG_WEIGHT: u32 = 8;
/// A target is erratic from three such requests on. More than eight are not held against it.
const HUNG_ERRATIC: u32 = SILENCES * HUNG_WEIGHT;
pub(super) const HUNG_MAX: u32 = 8 * HUNG_WEIGHT;
/// Requests that an answer lets begin while permits are scarce. With two, a target doubles its requests in each round trip.
pub(super) const CREDIT: u8 = 2;

/// What the end of an attempt tells about its target.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reaction {
    /// It has answered, with any status but those of the next kind.
    Answer,
    /// It has answered that it gets too many requests: 429 or 503.
    TooMuch,
    /// No connection, or no answer in time.
    Silence,
    /// No answer in time to a request that had failed before.
    RetryTimeout,
}

/// What is known of a target, the best first.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Health {
    /// It has answered often, or since it was last idle.
    Answers = 0,
    #[default]
    Unknown = 1,
    /// Its last attempt had no answer, or many of its requests hang.
    Erratic = 2,
    /// Several attempts in a row had no answer.
    Silent = 3,
}

impl Health {
    pub(super) const ALL: [Self; 4] = [Self::Answers, Self::Unknown, Self::Erratic, Self::Silent];
}

#[derive(Debug)]
pub(super) struct TrackRecord {
    /// Most requests that it may have, as its recent answers allow.
    pub(super) allowed: usize,
    /// The upper bound of `allowed`.
    width: usize,
    /// How wide the flow may become by itself, after its target has failed under more requests.
    pub(super) tolerated_width: usize,
    /// Since the flow was last idle, it has had a run that would fail for good if the target turned it away.
    pub(super) has_fragile_runs: bool,
    /// Requests that may still begin for its last answer.
    pub(super) credit: u8,
    /// Consecutive attempts without an answer.
    silences: u32,
    /// Rises with each missing answer that is blamed on its request, and falls with each answer.
    hung: u32,
    answers: u32,
    /// It has answered since it was last idle.
    is_answering: bool,
    /// Of the attempts that were answered, when the latest one began.
    answered_began: Option<Duration>,
}

impl TrackRecord {
    pub(super) fn new(width: usize) -> Self {
        Self {
            allowed: width,
            width,
            tolerated_width: usize::MAX,
            has_fragile_runs: false,
            credit: 0,
            silences: 0,
            hung: 0,
            answers: 0,
            is_answering: false,
            answered_began: None,
        }
    }

    pub(super) fn width(&self) -> usize {
        self.width
    }

    /// A flow that its breaker has slowed reaches a greater `width` only answer by answer.
    pub(super) fn set_width(&mut self, width: usize) {
        let is_slowed = self.allowed < self.width;
        self.allowed = if is_slowed { self.allowed.min(width) } else { width };
        self.width = width;
    }

    pub(super) fn health(&self) -> Health {
        if self.silences >= SILENCES {
            Health::Silent
        } else if self.silences > 0 || self.hung >= HUNG_ERRATIC {
            Health::Erratic
        } else if self.is_answering || self.answers >= ANSWERS_TRUSTED {
            Health::Answers
        } else {
            Health::Unknown
        }
    }

    /// There is nothing to remember: no answer and no failure yet.
    pub(super) fn is_blank(&self) -> bool {
        self.answers == 0 && self.silences == 0
    }

    /// The flow has nothing to do. When it has again, its target may have changed.
    pub(super) fn rest(&mut self) {
        (self.credit, self.is_answering) = (0, false);
        self.has_fragile_runs = false;
    }

    /// Whether a missing answer tells only about its request. With fewer permits, a few such requests would hold all of them.
    fn blames_request(&self, reaction: Reaction, began: Duration) -> bool {
        let was_overtaken = self.answered_began >= Some(began);
        was_overtaken || reaction == Reaction::RetryTimeout && self.answered_began.is_some()
    }

    /// Additive increase up to the width, multiplicative decrease.
    pub(super) fn note(&mut self, reaction: Reaction, began: Duration) {
        if matches!(reaction, Reaction::Answer | Reaction::TooMuch) {
            (self.answered_began, self.silences) = (self.answered_began.max(Some(began)), 0);
            (self.answers, self.hung) = (self.answers.saturating_add(1), self.hung.saturating_sub(1));
            (self.credit, self.is_answering) = (CREDIT, true);
        } else if self.blames_request(reaction, began) {
            self.hung = (self.hung + HUNG_WEIGHT).min(HUNG_MAX);
            return;
        } else {
            self.silences = self.silences.saturating_add(1);
        }
        self.allowed = match reaction {
            Reaction::Answer => (self.allowed + 1).min(self.width),
            Reaction::TooMuch | Reaction::Silence | Reaction::RetryTimeout => {
                (self.allowed / 2).max(PROBES.min(self.width))
            }
        };
    }
}
