//! An alert message as plain text that fits a service's size limit.
//!
//! No service gets markup. Plain text is not inert there either: Slack, Feishu and `WeCom` read mentions in angle brackets, and all of
//! them turn URLs into links and fetch previews. So users' text passes [`Writer::quoted`], and only the dashboard's link is live.

use std::fmt::Write;

use url::form_urlencoded::byte_serialize;

use crate::features::alerts::channel::ChannelKind;
use crate::features::alerts::message::{AlertEvent, AlertMessage, EventCount, EventKind};
use crate::reason::Reason;
use xcron_schedule::local_time;
use xcron_types::instant::duration;
use xcron_types::text::escaped;

/// Stands where a text was cut.
const CUT: &str = "…";
/// Begins each line of a response or an output, so that none can pass for a line of xcron.
const QUOTE: &str = "| ";
/// Most bytes of an excerpt after escaping: usually, and in a message that is short of room.
const EXCERPT_BYTES: usize = 1_200;
const SHORT_EXCERPT_BYTES: usize = 200;
/// Most bytes of an id or a target after escaping.
const NAME_BYTES: usize = 300;
/// The counts that a short message keeps as long as it can.
const FIRST_COUNTS: usize = 5;

/// A message for people.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rendered {
    /// One line, for the subject of a mail.
    pub title: String,
    /// The whole message, which begins with the title.
    pub text: String,
}

/// The most bytes of a message's text.
pub fn text_bytes_max(kind: ChannelKind) -> usize {
    match kind {
        // Slack asks for at most 4,000 characters.
        ChannelKind::Slack => 4_000,
        ChannelKind::Wecom => 2_048,
        // Both limit the request to 20,000 bytes, and JSON may double the text.
        ChannelKind::Dingtalk | ChannelKind::Feishu => 9_000,
        ChannelKind::Webhook | ChannelKind::Email => 32 << 10,
    }
}

/// The page of the event's run in the dashboard at `origin`, or of its task while the run has no outcome.
pub(super) fn link(origin: &str, namespace: &str, event: &AlertEvent) -> String {
    let [task, namespace] = [&event.task, namespace].map(|text| byte_serialize(text.as_bytes()).collect::<String>());
    let has_outcome = event.run.filter(|run| run.reason.is_some() && !event.kind.is_overdue());
    let run = match has_outcome {
        // It may stand for several periods, which the task's page lists.
        Some(run) if run.attempts == 0 && run.fire.trigger.period().is_some() => String::new(),
        // The API shows no id for a run that was skipped.
        Some(run) if run.attempts == 0 && run.reason != Some(Reason::Updated) => format!("/runs/{}", run.fire.due_ms),
        Some(run) => format!("/runs/{}", run.id),
        None => String::new(),
    };
    format!("{origin}/tasks/{task}{run}?namespace={namespace}")
}

/// The most detailed text that the service takes. `dashboard` is the origin that links lead to.
pub fn render(message: &AlertMessage, kind: ChannelKind, dashboard: Option<&str>) -> Rendered {
    let (samples, counts) = (message.events.samples.len(), message.events.counts.len());
    let short = |samples, counts| (samples, counts, SHORT_EXCERPT_BYTES);
    // The first event and the first counts say the most.
    let details = [(samples, counts, EXCERPT_BYTES)]
        .into_iter()
        .chain((1..=samples).rev().map(|samples| short(samples, counts)))
        .chain((FIRST_COUNTS..counts).rev().map(|counts| short(1, counts)))
        .chain([short(1, 1), (0, 0, 0)]);
    let mut writer = Writer {
        message,
        kind,
        dashboard,
        text: String::new(),
    };
    let title = writer.title();
    for (samples, counts, excerpt_bytes) in details {
        writer.text.clone_from(&title);
        writer.body(samples, counts, excerpt_bytes);
        if writer.text.len() <= text_bytes_max(kind) {
            break;
        }
    }
    Rendered {
        title,
        text: writer.text,
    }
}

struct Writer<'m> {
    message: &'m AlertMessage,
    kind: ChannelKind,
    dashboard: Option<&'m str>,
    text: String,
}

impl Writer<'_> {
    /// The event, if the message has no other.
    fn only_event(&self) -> Option<&AlertEvent> {
        match &self.message.events.samples[..] {
            [event] if event.count == self.message.events.total() => Some(event),
            _ => None,
        }
    }

    /// Begins with `xcron`, which a robot that demands a keyword can be given.
    fn title(&self) -> String {
        if self.message.is_test() {
            return "xcron: test message".to_owned();
        }
        if let Some(event) = self.only_event() {
            return format!("xcron: {}", self.headline(event));
        }
        let totals = self.message.events.totals.iter();
        let totals: Vec<_> = totals
            .map(|(kind, total)| format!("{total} {}", self.word(*kind)))
            .collect();
        format!("xcron: {}", totals.join(", "))
    }

    /// Like [`word`], but says "recovered" only if none of those tasks can have an open failure.
    fn word(&self, kind: EventKind) -> &'static str {
        let digest = &self.message.events;
        let clear = digest
            .samples
            .iter()
            .filter(|event| event.kind == kind && event.open_failures == 0);
        if kind == EventKind::Recovered && (clear.count() as u64) < digest.total_of(kind) {
            "with a successful run"
        } else {
            word(kind)
        }
    }

    fn headline(&self, event: &AlertEvent) -> String {
        let task = self.quoted(&event.task, NAME_BYTES);
        // Whole seconds are easier to read.
        let elapsed = duration(event.elapsed_ms.unwrap_or(0) / 1_000 * 1_000);
        match event.kind {
            EventKind::Failed => format!("{task} failed"),
            EventKind::Skipped if event.count > 1 => format!("{task} skipped {} runs", event.count),
            EventKind::Skipped => format!("{task} skipped a run"),
            EventKind::Lost if event.count > 1 => format!("{task} lost {} runs", event.count),
            EventKind::Lost => format!("{task} lost a run"),
            EventKind::Late => format!("{task} is {elapsed} late"),
            EventKind::RunningTooLong => format!("{task} has been running for {elapsed}"),
            EventKind::NoSuccess => format!("{task} has had no success for {elapsed}"),
            EventKind::Overdue => format!("{task} is overdue: unfinished after {elapsed}"),
            EventKind::StillOverdue => format!("{task} is still overdue: unfinished after {elapsed}"),
            EventKind::Recovered if event.open_failures > 0 => {
                format!("{task} still has open failures, although a run has succeeded")
            }
            EventKind::Recovered => format!("{task} recovered"),
            EventKind::CalendarExpires => format!("the calendar of {task} needs new dates"),
        }
    }

    /// Writes what follows the title, with at most so many events in full, counts, and bytes of each excerpt.
    fn body(&mut self, samples: usize, counts: usize, excerpt_bytes: usize) {
        let (message, digest) = (self.message, &self.message.events);
        let namespace = self.quoted(&message.namespace, NAME_BYTES);
        if message.is_test() {
            return self.line(format_args!("This channel of the namespace {namespace} works."));
        }
        let is_digest = self.only_event().is_none();
        if is_digest {
            let [first, last] = [digest.first_ms, digest.last_ms].map(|ms| local_time(ms, None));
            self.line(format_args!("From {first} to {last}"));
            self.counts(counts);
        }
        let mut left = digest.total();
        for event in digest.samples.iter().take(samples) {
            if is_digest {
                self.line(format_args!("\n{}", self.headline(event)));
            }
            self.event(event, excerpt_bytes);
            left = left.saturating_sub(event.count);
        }
        if is_digest {
            self.line("");
        }
        if is_digest && left > 0 {
            self.line(format_args!("Not shown: {left} more"));
        }
        let rule = self.quoted(&message.rule, NAME_BYTES);
        self.line(format_args!("Alert rule {rule}, namespace {namespace}"));
    }

    /// Writes the largest counts, and the sum of the rest.
    fn counts(&mut self, most: usize) {
        let digest = &self.message.events;
        let mut counts: Vec<&EventCount> = digest.counts.iter().collect();
        counts.sort_by_key(|count| std::cmp::Reverse(count.count));
        let mut left = digest.total();
        for count in counts.into_iter().take(most) {
            let reason = count.reason.map(|reason| format!(": {}", reason.with_cause()));
            let (word, target) = (self.word(count.kind), self.target(&count.target));
            self.line(format_args!(
                "{} {word} at {target}{}",
                count.count,
                reason.unwrap_or_default()
            ));
            left = left.saturating_sub(count.count);
        }
        if left > 0 {
            self.line(format_args!("{left} with other targets or reasons"));
        }
    }

    fn event(&mut self, event: &AlertEvent, excerpt_bytes: usize) {
        if let Some(run) = event.run {
            self.line(format_args!(
                "Due: {}",
                local_time(run.fire.due_ms, event.timezone.as_deref())
            ));
            if let Some(reason) = run.reason {
                self.line(format_args!("Reason: {}", reason.with_cause()));
                if run.attempts > 1 {
                    self.add(format_args!(", after {} attempts", run.attempts));
                }
            }
        }
        if event.run.is_some_and(|run| run.reason == Some(Reason::HeartbeatLost)) {
            self.line("The job may have done its work: check that before you retry");
        }
        if event.open_failures > 0 {
            self.line(format_args!(
                "Open failures: {} (retry or resolve them)",
                event.open_failures
            ));
        }
        if event.consecutive_failures > 1 {
            self.line(format_args!("Consecutive failures: {}", event.consecutive_failures));
        }
        self.line(format_args!("Target: {}", self.target(&event.target)));
        let mut room = excerpt_bytes;
        for line in event.excerpt.trim().lines() {
            // xcron has written these lines itself, and the command in them must not be cut.
            if event.kind.is_overdue() {
                self.line(self.quoted(line, EXCERPT_BYTES));
                continue;
            }
            if room <= QUOTE.len() + CUT.len() {
                self.line(format_args!("{QUOTE}{CUT}"));
                break;
            }
            let line = self.quoted(line, room - QUOTE.len());
            self.line(format_args!("{QUOTE}{line}"));
            room = room.saturating_sub(1 + QUOTE.len() + line.len());
        }
        if let Some(origin) = self.dashboard {
            self.line(link(origin, &self.message.namespace, event));
        }
    }

    /// Without its scheme, so that no service calls it for a preview.
    fn target(&self, origin: &str) -> String {
        self.quoted(origin.split_once("://").map_or(origin, |(_, rest)| rest), NAME_BYTES)
    }

    /// Users' text as one inert line of at most `bytes_max` bytes.
    fn quoted(&self, text: &str, bytes_max: usize) -> String {
        let text = text.replace('\t', " ");
        let (mut quoted, mut fitting) = (String::new(), 0);
        for c in escaped(&text).chars() {
            let follows = |start: &str| {
                let end = quoted.len().checked_sub(start.len()).and_then(|at| quoted.get(at..));
                end.is_some_and(|end| end.eq_ignore_ascii_case(start))
            };
            match c {
                // A mail in plain text has neither mentions nor previews.
                _ if self.kind == ChannelKind::Email => quoted.push(c),
                '<' => quoted.push('‹'),
                '>' => quoted.push('›'),
                '@' => quoted.push('＠'),
                '&' if self.kind == ChannelKind::Slack => quoted.push_str("&amp;"),
                '/' if follows(":/") => quoted.push_str(" /"),
                '.' if follows("www") => quoted.push_str("[.]"),
                '(' if follows("]") => quoted.push_str(" ("),
                _ => quoted.push(c),
            }
            if quoted.len() > bytes_max {
                quoted.truncate(fitting);
                return quoted + CUT;
            }
            if quoted.len() + CUT.len() <= bytes_max {
                fitting = quoted.len();
            }
        }
        quoted
    }

    fn line(&mut self, text: impl std::fmt::Display) {
        self.add(format_args!("\n{text}"));
    }

    fn add(&mut self, text: std::fmt::Arguments<'_>) {
        self.text.write_fmt(text).expect("a string takes every text");
    }
}

/// Follows a number of events.
fn word(kind: EventKind) -> &'static str {
    match kind {
        EventKind::Failed => "failed",
        EventKind::Skipped => "skipped",
        EventKind::Late => "late",
        EventKind::Lost => "lost",
        EventKind::Overdue => "overdue",
        EventKind::StillOverdue => "still overdue",
        EventKind::RunningTooLong => "running too long",
        EventKind::NoSuccess => "without success",
        EventKind::Recovered => "recovered",
        EventKind::CalendarExpires => "with an expiring calendar",
    }
}
