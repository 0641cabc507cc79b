//! Decides when an alert message is composed, which message a channel gets next, and when a failed message is retried.
//!
//! Stored times may come from a clock that was far ahead. A deadline further in the future than the longest possible
//! wait therefore counts as passed.

use xxhash_rust::xxh3::xxh3_64;

use crate::features::alerts::channel::{Channel, NotSent, PARTLY_SENT, UNCONFIRMED, UNKNOWN_REPLY};
use crate::features::alerts::message::AlertMessage;
use crate::features::alerts::paging::gets_pages;
use crate::features::alerts::rows::{Mailbox, SendFailure};
use xcron_types::alerts::ChannelKind;
use xcron_types::instant::duration;
use xcron_types::limits::{
    ALERT_BLOCKING_MS_MAX, ALERT_GIVEN_UP_SHOWN_MS, ALERT_RETRY_AFTER_MS_MAX, ALERT_RETRY_MS_MAX, ALERT_RETRY_MS_MIN,
    CLOCK_STEP_MS_MAX,
};

/// The longest pause after an error that is not known to be permanent, unless the service asks for more.
const TRANSIENT_RETRY_MS_MAX: u64 = 50_000;

/// Whether to compose a message now: events are pending, no message is waiting, and the previous one was sent at least
/// `digest_ms` ago.
pub fn is_digest_due(mailbox: &Mailbox, digest_ms: u64, now_ms: u64) -> bool {
    let end_ms = mailbox.sent_ms.map_or(0, |sent_ms| sent_ms.saturating_add(digest_ms));
    mailbox.message.is_none() && !mailbox.pending.is_empty() && has_passed(end_ms, digest_ms, now_ms)
}

/// Among a channel's mailboxes (one for each alert rule), picks the one whose message has been due the longest, so that
/// a rejected message does not block other rules. `None` if nothing is due, or the service has asked for a delay.
pub fn next_to_send<'m>(channel: &Channel, mailboxes: &'m [Mailbox], now_ms: u64) -> Option<&'m Mailbox> {
    // A failure delays its mailbox only while this hash stays the same, because an edit may have fixed the cause.
    let current_settings = settings_hash(channel);

    // A delay that the service has asked for applies to the messages of all rules.
    let is_channel_throttled = mailboxes
        .iter()
        .filter_map(|mailbox| failure_awaiting_retry(mailbox, current_settings, now_ms))
        .any(|failure| failure.is_throttled);
    if is_channel_throttled {
        return None;
    }

    // A message is due unless it is waiting for a retry.
    mailboxes
        .iter()
        .filter(|mailbox| {
            mailbox.message.is_some() && failure_awaiting_retry(mailbox, current_settings, now_ms).is_none()
        })
        .min_by_key(|mailbox| message_due_ms(mailbox))
}

/// The mailbox's last failure to send, if the mailbox must still wait before it tries again.
///
/// An edit of the channel ends the wait, because it may have fixed the cause. `current_settings` is a hash of the
/// channel's settings.
fn failure_awaiting_retry(mailbox: &Mailbox, current_settings: u64, now_ms: u64) -> Option<&SendFailure> {
    let failure = mailbox.failure.as_ref()?;
    let must_wait = failure.settings == current_settings && !is_retry_due(failure, now_ms);
    must_wait.then_some(failure)
}

/// When the mailbox's message is due: at its creation or, after a failure, at the planned retry. `None` if the mailbox
/// has no message.
fn message_due_ms(mailbox: &Mailbox) -> Option<u64> {
    let message = mailbox.message.as_ref()?;
    match &mailbox.failure {
        Some(failure) => Some(failure.retry_ms),
        None => Some(message.created_ms),
    }
}

fn is_retry_due(failure: &SendFailure, now_ms: u64) -> bool {
    has_passed(failure.retry_ms, ALERT_RETRY_AFTER_MS_MAX, now_ms)
}

/// Builds a message's failure record after another failed attempt, including the time of the next retry. `before` is
/// the previous record. See also [`after_failure`].
pub fn failed(before: Option<&SendFailure>, channel: &Channel, error: NotSent, now_ms: u64) -> SendFailure {
    let attempts = before.map_or(0, |failure| failure.attempts);

    // The backoff doubles with each attempt. Even a permanent error is retried, but rarely.
    let backoff_ms = if error.is_permanent {
        ALERT_RETRY_MS_MAX
    } else {
        let factor = 2_u64.saturating_pow(attempts);
        ALERT_RETRY_MS_MIN.saturating_mul(factor).min(TRANSIENT_RETRY_MS_MAX)
    };
    // The channel's service may have asked for a longer wait.
    let retry_after_ms = error.retry_after_ms.map_or(0, |ms| ms.min(ALERT_RETRY_AFTER_MS_MAX));

    SendFailure {
        since_ms: before.map_or(now_ms, |failure| failure.since_ms),
        attempts: attempts.saturating_add(1),
        cause: error.cause,
        retry_ms: now_ms.saturating_add(backoff_ms.max(retry_after_ms)),
        is_throttled: error.retry_after_ms.is_some(),
        settings: settings_hash(channel),
    }
}

/// Suffix of a failure's cause that records that an earlier attempt may have delivered the message.
const EARLIER_ATTEMPT_UNCONFIRMED: &str = " (an earlier attempt may have arrived)";
/// Delay before resending a message that may have arrived. Such a message is repeated only once, so the delay must
/// outlast a short outage.
const FINAL_RESEND_DELAY_MS: u64 = 60_000;
const GIVEN_UP: &str = "given up after two attempts that may have arrived";
const FOLDED: &str = "counted in the next message";

/// The ways in which a message leaves its mailbox other than by full delivery. Stored in the log, so add variants only
/// at the end.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
#[non_exhaustive]
pub enum MessageEnd {
    /// The message reached only some recipients, so the channel is shown as failing.
    Partly(SendFailure),
    /// The message is dropped after two unconfirmed attempts, both of which may have arrived.
    GivenUp(SendFailure),
    /// The failing message blocked later events, so its counts are merged into the next message. Its sample texts are
    /// dropped, because they may be what the service rejects.
    Folded(SendFailure),
    /// Clears the failure left by an earlier message, so that the channel is no longer shown as failing.
    Forgotten,
}

impl MessageEnd {
    /// The failure that the mailbox shows from now on. `None` clears the one that it shows.
    pub(super) fn failure(&self) -> Option<&SendFailure> {
        match self {
            Self::Partly(failure) | Self::GivenUp(failure) | Self::Folded(failure) => Some(failure),
            Self::Forgotten => None,
        }
    }

    pub(super) fn has_reached_some_recipients(&self) -> bool {
        matches!(self, Self::Partly(_))
    }

    /// Whether the message's events are counted again in the next message.
    pub(super) fn carries_events_over(&self) -> bool {
        matches!(self, Self::Folded(_))
    }
}

/// Handles a failed attempt to send the mailbox's message. Returns the failure to record for a retry, and a
/// `MessageEnd` if the message should leave the mailbox instead.
///
/// An attempt is *unconfirmed* if no reply said whether the message arrived, as after a timeout.
pub fn after_failure(
    mailbox: &Mailbox,
    channel: &Channel,
    error: NotSent,
    now_ms: u64,
) -> (SendFailure, Option<MessageEnd>) {
    let blocking_ms_max = blocking_ms_max(&error);
    let previous_failure = mailbox.failure.as_ref();
    let mut failure = failed(previous_failure, channel, error, now_ms);
    let unconfirmed = unconfirmed_attempts(mailbox, channel, &failure);

    // `with_prefix` copies the failure, and starts the copy's error text with how the message ended.
    let ending = if unconfirmed == UnconfirmedAttempts::EarlierAndLatest {
        // People may have seen the message twice, so it must not block newer ones. `repeat_due_ms` repeats a notice.
        Some(MessageEnd::GivenUp(failure.with_prefix(GIVEN_UP)))
    } else if is_stuck(mailbox, &failure, blocking_ms_max, now_ms) && !mailbox.pending.is_empty() {
        // Later events are waiting behind the message, so merge ("fold") it into the next one.
        Some(MessageEnd::Folded(failure.with_prefix(FOLDED)))
    } else {
        None
    };

    failure.prepare_for_retry(unconfirmed, now_ms);
    (failure, ending)
}

/// Which attempts to send a message may have delivered it, although no reply confirmed that.
#[derive(Clone, Copy, PartialEq, Eq)]
enum UnconfirmedAttempts {
    Neither,
    Earlier,
    Latest,
    EarlierAndLatest,
}

/// Finds out which attempts may have shown the mailbox's message to people, although no reply confirmed its arrival.
/// `latest` is the failure of the attempt that has just ended.
fn unconfirmed_attempts(mailbox: &Mailbox, channel: &Channel, latest: &SendFailure) -> UnconfirmedAttempts {
    if channel.drops_repeats() {
        return UnconfirmedAttempts::Neither;
    }

    // The previous failure records whether any earlier attempt was unconfirmed. That record is ignored if the
    // channel's settings have changed since.
    let previous = previous_failure_kind(mailbox, latest.settings);
    let is_earlier_unconfirmed = previous.is_some_and(FailureKind::has_unconfirmed_attempt);
    // A failure's kind is encoded in its error text (`cause`).
    let is_latest_unconfirmed = latest.kind_from_cause() == FailureKind::Unconfirmed;
    match (is_earlier_unconfirmed, is_latest_unconfirmed) {
        (false, false) => UnconfirmedAttempts::Neither,
        (true, false) => UnconfirmedAttempts::Earlier,
        (false, true) => UnconfirmedAttempts::Latest,
        (true, true) => UnconfirmedAttempts::EarlierAndLatest,
    }
}

/// How long a message that fails with this error may hold back later events.
fn blocking_ms_max(error: &NotSent) -> u64 {
    if error.is_permanent {
        0
    } else if error.is_refused {
        ALERT_RETRY_MS_MAX
    } else {
        ALERT_BLOCKING_MS_MAX
    }
}

/// Whether the mailbox's message is unlikely to get through soon: it had failed before the `latest` failure too, and
/// is at least `blocking_ms_max` old.
fn is_stuck(mailbox: &Mailbox, latest: &SendFailure, blocking_ms_max: u64, now_ms: u64) -> bool {
    // The previous failure may belong to an earlier message, which has left the mailbox since.
    let previous = previous_failure_kind(mailbox, latest.settings);
    let has_message_failed_before = previous.is_some_and(FailureKind::leaves_message_in_mailbox);
    let message = mailbox.message.as_ref();
    let is_old = message.is_some_and(|message| now_ms.saturating_sub(message.created_ms) >= blocking_ms_max);
    has_message_failed_before && is_old
}

/// The kind of the mailbox's last failure. `None` if there is none, or if it happened under other channel `settings`
/// (a hash) and so says nothing about the present ones.
fn previous_failure_kind(mailbox: &Mailbox, settings: u64) -> Option<FailureKind> {
    match &mailbox.failure {
        Some(previous) if previous.settings == settings => Some(previous.kind_from_cause()),
        _ => None,
    }
}

/// The state in which a [`SendFailure`] has left its message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum FailureKind {
    /// No attempt has delivered the message.
    Undelivered,
    /// The latest attempt may have delivered the message.
    Unconfirmed,
    /// An earlier attempt may have delivered the message.
    EarlierAttemptUnconfirmed,
    /// The message has reached some of its recipients.
    PartlySent,
    /// The message was given up after an attempt without a reply.
    GivenUp,
    GivenUpAfterUnknownReply,
    /// The message was merged into the next one.
    Folded,
}

impl FailureKind {
    fn has_unconfirmed_attempt(self) -> bool {
        matches!(self, Self::Unconfirmed | Self::EarlierAttemptUnconfirmed)
    }

    fn leaves_message_in_mailbox(self) -> bool {
        self == Self::Undelivered || self.has_unconfirmed_attempt()
    }
}

impl SendFailure {
    /// Decodes the failure's kind. The frozen row has no field for it, so every release stores it as a marker in
    /// `cause`.
    fn kind_from_cause(&self) -> FailureKind {
        if self.cause.starts_with(FOLDED) {
            FailureKind::Folded
        } else if self
            .cause
            .starts_with(&format!("{GIVEN_UP}: {UNCONFIRMED}: {UNKNOWN_REPLY}"))
        {
            FailureKind::GivenUpAfterUnknownReply
        } else if self.cause.starts_with(GIVEN_UP) {
            FailureKind::GivenUp
        } else if self.cause.starts_with(PARTLY_SENT) {
            FailureKind::PartlySent
        } else if self.cause.starts_with(UNCONFIRMED) {
            FailureKind::Unconfirmed
        } else if self.cause.ends_with(EARLIER_ATTEMPT_UNCONFIRMED) {
            FailureKind::EarlierAttemptUnconfirmed
        } else {
            FailureKind::Undelivered
        }
    }

    /// Adjusts this failure for the next attempt, if the message may have arrived already. Such a message is given up
    /// after a second unconfirmed attempt.
    fn prepare_for_retry(&mut self, unconfirmed: UnconfirmedAttempts, now_ms: u64) {
        match unconfirmed {
            UnconfirmedAttempts::Neither => {}
            // The next attempt may be the last, so wait long enough to outlast a short outage.
            UnconfirmedAttempts::Latest => self.retry_ms = self.retry_ms.max(now_ms + FINAL_RESEND_DELAY_MS),
            // The next attempt must know of the earlier one. A stored failure has no field for that, so mark its text.
            UnconfirmedAttempts::Earlier | UnconfirmedAttempts::EarlierAndLatest => {
                self.cause += EARLIER_ATTEMPT_UNCONFIRMED;
            }
        }
    }

    fn with_prefix(&self, marker: &str) -> Self {
        Self {
            cause: format!("{marker}: {}", self.cause),
            ..self.clone()
        }
    }
}

/// Whether to clear the send failure that the mailbox still shows for a message that it no longer holds, because the
/// failure is old or the channel's settings have changed.
pub fn is_failure_outdated(mailbox: &Mailbox, channel: &Channel, now_ms: u64) -> bool {
    mailbox.message.is_none()
        && mailbox.failure.as_ref().is_some_and(|failure| {
            failure.settings != settings_hash(channel) || now_ms.abs_diff(failure.retry_ms) > ALERT_GIVEN_UP_SHOWN_MS
        })
}

/// When to write a new notice in place of the one from `last_notice_ms`, if that was dropped without being confirmed.
/// The wait is as long as the channel had been failing by then.
pub(super) fn repeat_due_ms(mailbox: &Mailbox, last_notice_ms: u64) -> Option<u64> {
    let failure = mailbox.failure.as_ref().filter(|_| mailbox.message.is_none())?;
    let failing_ms = last_notice_ms.saturating_sub(failure.since_ms);

    match failure.kind_from_cause() {
        FailureKind::Folded => Some(last_notice_ms),
        // Such a service probably shows every message, so its repeats must become rare.
        FailureKind::GivenUpAfterUnknownReply => Some(last_notice_ms + failing_ms),
        FailureKind::GivenUp => Some(last_notice_ms + failing_ms.min(2 * ALERT_RETRY_MS_MAX)),
        _ => None,
    }
}

/// The mailbox's message as it is sent now. A notice that a failing chat has delayed says how old it is, because it may
/// no longer be true. A webhook's message never changes, so that its receiver can drop repeats.
pub fn message_to_send(mailbox: &Mailbox, channel: &Channel, now_ms: u64) -> Option<AlertMessage> {
    let mut message = mailbox.message.clone()?;
    let age_minutes = now_ms.saturating_sub(message.created_ms) / 60_000;
    let is_delayed = mailbox.failure.is_some() && age_minutes > 0;

    if is_delayed && channel.kind != ChannelKind::Webhook && message.notice().is_some() {
        let text = &mut message.events.samples[0].excerpt;
        *text = text.replacen('\n', &format!(" (as of {} ago)\n", duration(age_minutes * 60_000)), 1);
    }
    if gets_pages(channel.kind) {
        message.attach_pages(&mailbox.pages);
    }
    Some(message)
}

/// Whether a wait of at most `longest_ms` that ends at `end_ms` is over. An end that is impossibly far ahead counts as
/// passed, because it comes from a wrong clock.
pub(super) fn has_passed(end_ms: u64, longest_ms: u64, now_ms: u64) -> bool {
    end_ms <= now_ms || end_ms - now_ms > longest_ms.saturating_add(CLOCK_STEP_MS_MAX)
}

pub(super) fn settings_hash(channel: &Channel) -> u64 {
    xxh3_64(&postcard::to_vec(channel).expect("plain structs encode into memory"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::features::alerts::channel::{ChannelKind, Secret};
    use crate::features::alerts::message::{EventDigest, EventKind};
    use crate::features::alerts::rows::MailboxId;
    use crate::task::RuleId;
    use xcron_types::id::{FireId, TaskKey};

    fn channel(url: &str) -> Channel {
        Channel {
            kind: ChannelKind::Dingtalk,
            target: String::new(),
            url: Secret(url.to_owned()),
            secret: None,
            sign_with: None,
            mail: None,
        }
    }

    /// A mailbox with a message composed at `created_ms`, and one pending event.
    fn mailbox(rule: u8, created_ms: u64) -> Mailbox {
        let id = MailboxId {
            namespace: "default".to_owned(),
            channel: "chat".to_owned(),
            rule: RuleId([rule; 8]),
        };
        let events = EventDigest {
            totals: [(EventKind::Failed, 1)].into(),
            ..EventDigest::default()
        };
        let message = AlertMessage {
            id: FireId::new(TaskKey([rule; 16]), 0, 0, None),
            namespace: id.namespace.clone(),
            rule: String::new(),
            created_ms,
            events: events.clone(),
        };
        Mailbox {
            message: Some(message),
            pending: events,
            ..Mailbox::new(id)
        }
    }

    /// The rule whose message is sent next, after the older of two messages has failed at 100 ms.
    fn next_after(error: NotSent, url: &str, now_ms: u64) -> Option<u8> {
        let mut mailboxes = [mailbox(1, 10), mailbox(2, 20)];
        mailboxes[0].failure = Some(failed(None, &channel("a"), error, 100));
        next_to_send(&channel(url), &mailboxes, now_ms).map(|mailbox| mailbox.id.rule.0[0])
    }

    #[test]
    fn a_digest_waits_for_the_previous_message_and_for_its_interval() {
        let mut mailbox = mailbox(1, 0);
        assert!(!is_digest_due(&mailbox, 60_000, 1 << 40));
        mailbox.message = None;
        assert!(is_digest_due(&mailbox, 60_000, 0), "the first event");
        mailbox.sent_ms = Some(1 << 40);
        let is_due = |now_ms| is_digest_due(&mailbox, 60_000, now_ms);
        assert!(!is_due((1 << 40) + 59_999) && is_due((1 << 40) + 60_000));
        assert!(is_due(1 << 39), "the clock was far ahead");
    }

    #[test]
    fn a_rejected_message_does_not_block_another_rule() {
        assert_eq!(next_after(NotSent::permanent("too long"), "a", 101), Some(2));
    }

    #[test]
    fn retry_after_holds_the_whole_channel_until_it_ends_or_the_channel_changes() {
        let throttled = || NotSent {
            retry_after_ms: Some(30_000),
            ..NotSent::transient("429")
        };
        assert_eq!(next_after(throttled(), "a", 30_099), None);
        assert_eq!(next_after(throttled(), "a", 30_100), Some(2));
        assert_eq!(next_after(throttled(), "b", 101), Some(2));
    }

    #[test]
    fn the_backoff_doubles_up_to_its_bound() {
        let mut failure = None;
        let mut fail = |now_ms| {
            let next = failed(failure.as_ref(), &channel("a"), NotSent::transient("down"), now_ms);
            assert_eq!(next.since_ms, 0);
            failure.insert(next).retry_ms - now_ms
        };
        let waits: Vec<u64> = (0..100).map(&mut fail).collect();
        assert_eq!(waits[..3], [1_000, 2_000, 4_000]);
        assert!(waits[99] == TRANSIENT_RETRY_MS_MAX && waits[99] < 60_000);
    }

    /// How the message ends after each of these failures.
    fn endings<const N: usize>(channel: &Channel, errors: [NotSent; N], now_ms: u64) -> [Option<MessageEnd>; N] {
        let mut mailbox = mailbox(1, 0);
        errors.map(|error| {
            let (failure, ending) = after_failure(&mailbox, channel, error, now_ms);
            mailbox.failure = Some(failure);
            ending
        })
    }

    #[test]
    fn a_message_that_may_have_arrived_is_repeated_once_unless_its_receiver_drops_repeats() {
        let errors = || {
            [
                NotSent::unconfirmed("a"),
                NotSent::transient("b"),
                NotSent::unconfirmed("c"),
            ]
        };
        assert!(matches!(
            endings(&channel("a"), errors(), 1),
            [None, None, Some(MessageEnd::GivenUp(_))]
        ));
        assert_eq!(
            endings(
                &Channel {
                    kind: ChannelKind::Webhook,
                    ..channel("a")
                },
                errors(),
                1
            ),
            [None, None, None]
        );
    }

    #[test]
    fn a_rejected_or_old_message_makes_way_for_later_events() {
        let refused = NotSent {
            is_refused: true,
            ..NotSent::transient("413")
        };
        for (error, now_ms) in [
            (NotSent::permanent("spam"), 1),
            (refused, ALERT_RETRY_MS_MAX),
            (NotSent::transient("500"), ALERT_BLOCKING_MS_MAX),
        ] {
            assert!(matches!(
                endings(&channel("a"), [error.clone(), error], now_ms),
                [None, Some(MessageEnd::Folded(_))]
            ));
        }
    }
}
