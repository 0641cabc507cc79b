//! Renders an alert message as plain text that fits a service's size limit.
//!
//! Messages use no markup. Users' text is escaped (`escape.rs`), so only the dashboard link is clickable.

use std::fmt::Write;

use url::form_urlencoded::byte_serialize;

use crate::features::alerts::channel::ChannelKind;
use crate::features::alerts::channel::escape::{ELLIPSIS, sanitized, sanitized_line};
use crate::features::alerts::channel::notice::{FURTHER_TASKS_PREFIX, NEW_TASKS_PREFIX, Paragraph, QUOTE_PREFIX, fit};
use crate::features::alerts::message::{AlertEvent, AlertMessage, EventCount, EventKind, EventRun};
use crate::features::overdue::item::{RETRY_MANY, command};
use crate::reason::Reason;
use xcron_schedule::local_time;
use xcron_types::instant::duration;

/// Maximum size of an escaped excerpt. `SHORT_EXCERPT_BYTES` applies instead if the message would be too long.
const EXCERPT_BYTES: usize = 1_200;
const SHORT_EXCERPT_BYTES: usize = 200;
/// Maximum size of an id or a target after escaping.
const NAME_BYTES: usize = 300;
/// Maximum size of a line of a notice about incidents, after escaping.
const NOTICE_LINE_BYTES: usize = 600;
/// Number of summary lines, such as "3 failed at example.com", that are kept for as long as possible when an alert is
/// shortened.
const PREFERRED_COUNT_LINES_MIN: usize = 5;

/// An alert message rendered as human-readable text.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rendered {
    /// One line, for the subject of a mail.
    pub title: String,
    /// The whole message, which begins with the title.
    pub text: String,
}

/// The maximum size in bytes of a message's text for this kind of channel.
pub fn text_bytes_max(kind: ChannelKind) -> usize {
    match kind {
        // Slack asks for at most 4,000 characters. Teams takes about 28 KB, of which the card's structure needs the
        // larger part.
        ChannelKind::Slack | ChannelKind::Teams => 4_000,
        ChannelKind::Wecom => 2_048,
        // DingTalk and Feishu limit the request to 20,000 bytes, and JSON escaping may double the text's size.
        ChannelKind::Dingtalk | ChannelKind::Feishu => 9_000,
        // Discord takes 2,000 characters, which include the fences of a code block.
        ChannelKind::Discord => 1_980,
        ChannelKind::Webhook | ChannelKind::Email | ChannelKind::Pagerduty => 32 << 10,
    }
}

/// The dashboard URL of the event's run, or of its task if the run has no outcome yet. `origin` is the dashboard's
/// origin.
pub(super) fn link(origin: &str, namespace: &str, event: &AlertEvent) -> String {
    let task = url_encoded(&event.task);
    let namespace = url_encoded(namespace);
    let run_path = run_path(event);
    format!("{origin}/tasks/{task}{run_path}?namespace={namespace}")
}

/// The path of the event's run below its task's page, such as `/runs/<id>`. Empty if the link should lead to the task.
fn run_path(event: &AlertEvent) -> String {
    let Some(run) = event.run else {
        return String::new();
    };

    // `reason` normally says why the run ended. An overdue event may have one too, but its run is still unfinished.
    let has_ended = run.reason.is_some() && !event.kind.is_overdue();
    // A period is a span of data to process, such as one day. If several fail without any attempt, they can share one
    // event, and only the task's page lists them all.
    let is_unattempted_period = run.attempts == 0 && run.fire.trigger.period().is_some();

    if !has_ended || is_unattempted_period {
        String::new()
    } else if was_skipped(run) {
        // The API shows no id for a skipped run, so identify the run by its due time.
        format!("/runs/{}", run.fire.due_ms)
    } else {
        format!("/runs/{}", run.id)
    }
}

pub(super) fn url_encoded(text: &str) -> String {
    byte_serialize(text.as_bytes()).collect()
}

/// Whether an ended run was skipped. A run that an edit of its task has ended was cancelled instead.
fn was_skipped(run: EventRun) -> bool {
    run.attempts == 0 && run.reason != Some(Reason::Updated)
}

/// Renders the message in as much detail as the channel's size limit allows. `dashboard` is the origin for links.
pub fn render(message: &AlertMessage, kind: ChannelKind, dashboard: Option<&str>) -> Rendered {
    let mut writer = MessageWriter {
        message,
        kind,
        dashboard,
        text: String::new(),
    };
    // A message about incidents carries its own text. Any other message is written from its events.
    if let Some((text, _open_incidents)) = message.notice() {
        return writer.render_notice(text);
    }

    let title = writer.title();
    for layout in Layout::longest_first(message) {
        // Start over, with less detail each time, until the text fits. The shortest layout is used even if too long.
        writer.text.clone_from(&title);
        writer.write_body(layout);
        if writer.text.len() <= text_bytes_max(kind) {
            break;
        }
    }

    Rendered {
        title,
        text: writer.text,
    }
}

/// Limits on the detail in a message's text.
#[derive(Clone, Copy, Default)]
struct Layout {
    /// Maximum number of events that are shown in full.
    detailed_events: usize,
    /// Maximum number of lines such as "3 failed at example.com".
    count_lines: usize,
    excerpt_bytes: usize,
}

impl Layout {
    /// Lists ever shorter layouts, to try until the message fits its channel.
    ///
    /// For a message with 3 events and 7 count lines (such as "3 failed at example.com"), the first layout shows
    /// everything. The others have short excerpts, and show these numbers of events and count lines:
    /// (3, 7), (2, 7), (1, 7), (1, 6), (1, 5), (1, 1), (0, 0).
    fn longest_first(message: &AlertMessage) -> impl Iterator<Item = Self> {
        let all_events = message.events.samples.len();
        let all_count_lines = message.events.counts.len();
        let everything = Self {
            detailed_events: all_events,
            count_lines: all_count_lines,
            excerpt_bytes: EXCERPT_BYTES,
        };

        // Drop events one by one, until one is left.
        let fewer_events = (1..=all_events)
            .rev()
            .map(move |events| Self::with_short_excerpts(events, all_count_lines));

        // Then drop count lines one by one, until only the first few are left.
        let fewer_count_lines = (PREFERRED_COUNT_LINES_MIN..all_count_lines)
            .rev()
            .map(|count_lines| Self::with_short_excerpts(1, count_lines));

        let one_of_each = Self::with_short_excerpts(1, 1);
        let no_details = Self::default();

        std::iter::once(everything)
            .chain(fewer_events)
            .chain(fewer_count_lines)
            .chain([one_of_each, no_details])
    }

    fn with_short_excerpts(detailed_events: usize, count_lines: usize) -> Self {
        Self {
            detailed_events,
            count_lines,
            excerpt_bytes: SHORT_EXCERPT_BYTES,
        }
    }
}

/// Splits the text of a notice about incidents into its first line and the rest.
fn split_notice_title(notice: &str) -> (&str, &str) {
    // The API blanks the text for users who may not read it. They get only a generic title.
    if notice.is_empty() {
        return ("xcron: incidents", "");
    }
    notice.split_once('\n').unwrap_or((notice, ""))
}

struct MessageWriter<'m> {
    message: &'m AlertMessage,
    kind: ChannelKind,
    dashboard: Option<&'m str>,
    text: String,
}

impl MessageWriter<'_> {
    /// The message's event if it has exactly one, otherwise `None`.
    fn only_event(&self) -> Option<&AlertEvent> {
        match &self.message.events.samples[..] {
            [event] if event.count == self.message.events.total() => Some(event),
            _ => None,
        }
    }

    /// The message's first line. Always begins with `xcron`, so that users can set that word as a chat bot's required
    /// keyword.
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

    /// Like [`word`], but says "recovered" only if all recovered tasks in the message are known to have no open
    /// failures.
    fn word(&self, kind: EventKind) -> &'static str {
        let digest = &self.message.events;
        let without_failures = digest
            .samples
            .iter()
            .filter(|event| event.kind == kind && event.open_failures == 0);
        if kind == EventKind::Recovered && (without_failures.count() as u64) < digest.total_of(kind) {
            "with a successful run"
        } else {
            word(kind)
        }
    }

    fn headline(&self, event: &AlertEvent) -> String {
        headline(event, &self.sanitized(&event.task, NAME_BYTES))
    }

    /// Renders a notice about incidents within the channel's size limit.
    ///
    /// `notice` has a title line, one paragraph for each incident, and a summary paragraph.
    fn render_notice(mut self, notice: &str) -> Rendered {
        let (title, body) = split_notice_title(notice);
        let title = self.sanitized(title, NAME_BYTES);

        let paragraphs: Vec<&str> = body.trim().split("\n\n").collect();
        let (summary, incidents) = paragraphs.split_last().expect("a split is never empty");

        self.write_line("");
        for line in summary.lines() {
            self.write_line(self.sanitized_line(line, NOTICE_LINE_BYTES));
        }
        self.write_notice_footer();

        let room = text_bytes_max(self.kind).saturating_sub(title.len() + self.text.len());
        let incidents = incidents.iter().map(|text| self.sanitized_paragraph(text)).collect();
        let text = format!("{title}{}{}", fit(incidents, room), self.text);
        Rendered { title, text }
    }

    fn sanitized_paragraph(&self, text: &str) -> Paragraph {
        let mut lines = text.lines();
        let mut paragraph = Paragraph {
            headline: self.sanitized_line(lines.next().unwrap_or_default(), NOTICE_LINE_BYTES),
            new_tasks: Vec::new(),
            further_tasks: Vec::new(),
            details: Vec::new(),
        };

        let split = |ids: &str| ids.split(", ").map(|id| self.sanitized(id, NAME_BYTES)).collect();
        for line in lines {
            if let Some(ids) = line.strip_prefix(NEW_TASKS_PREFIX) {
                paragraph.new_tasks = split(ids);
            } else if let Some(ids) = line.strip_prefix(FURTHER_TASKS_PREFIX) {
                paragraph.further_tasks = split(ids);
            } else {
                paragraph.details.push(self.sanitized_line(line, NOTICE_LINE_BYTES));
            }
        }
        paragraph
    }

    fn sanitized_line(&self, line: &str, bytes_max: usize) -> String {
        sanitized_line(line, bytes_max, self.kind)
    }

    /// Ends a notice about incidents with a dashboard link and the rule's name.
    ///
    /// If the notice has one open incident and one sample event, the link leads to that event's run or task. Otherwise
    /// it leads to the namespace.
    fn write_notice_footer(&mut self) {
        let AlertMessage { namespace, rule, .. } = self.message;
        let has_one_incident = self
            .message
            .notice()
            .is_some_and(|(_text, open_incidents)| open_incidents == 1);
        match (self.dashboard, self.message.samples()) {
            (Some(origin), [event]) if has_one_incident => self.write_line(link(origin, namespace, event)),
            (Some(origin), _) => {
                let namespace = url_encoded(namespace);
                self.write_line(format_args!("{origin}/?namespace={namespace}"));
            }
            (None, _) => {}
        }

        let [rule, namespace] = [rule, namespace].map(|name| self.sanitized(name, NAME_BYTES));
        self.write_line(format_args!("Alert rule {rule}, namespace {namespace}"));
    }

    /// Writes the text below the title.
    fn write_body(&mut self, layout: Layout) {
        let message = self.message;
        let namespace = self.sanitized(&message.namespace, NAME_BYTES);
        if message.is_test() {
            return self.write_line(format_args!("This channel of the namespace {namespace} works."));
        }

        let has_single_event = self.only_event().is_some();
        if !has_single_event {
            self.write_digest(layout);
        } else if layout.detailed_events > 0 {
            // The only event is the first sample. The title already has its headline, so only the details follow.
            self.write_event(&message.events.samples[0], layout.excerpt_bytes);
        }
        self.suggest_bulk_retry();

        let rule = self.sanitized(&message.rule, NAME_BYTES);
        self.write_line(format_args!("Alert rule {rule}, namespace {namespace}"));
    }

    /// Writes a summary of several events: their time range, their counts, and some of them in full.
    fn write_digest(&mut self, layout: Layout) {
        let digest = &self.message.events;
        let first = local_time(digest.first_ms, None);
        let last = local_time(digest.last_ms, None);
        self.write_line(format_args!("From {first} to {last}"));
        self.write_counts(layout.count_lines);

        // One sample can stand for several runs, so subtract its count instead of 1.
        let mut not_shown = digest.total();
        for event in digest.samples.iter().take(layout.detailed_events) {
            self.write_line(format_args!("\n{}", self.headline(event)));
            self.write_event(event, layout.excerpt_bytes);
            not_shown = not_shown.saturating_sub(event.count);
        }

        self.write_line("");
        if not_shown > 0 {
            self.write_line(format_args!("Not shown: {not_shown} more"));
        }
    }

    /// Adds one command for all runs if several are overdue after failed attempts. An event's own command retries only
    /// its run.
    fn suggest_bulk_retry(&mut self) {
        let counts = self.message.events.counts.iter();
        let retryable = counts.filter(|count| count.kind.is_overdue() && count.reason.is_some());
        if retryable.map(|count| count.count).sum::<u64>() < 2 {
            return;
        }

        let command = command(&self.message.namespace, RETRY_MANY, "", "");
        let line = format!("To retry them together, start with: {command}");
        self.write_line(self.sanitized_line(&line, NAME_BYTES));
    }

    /// Writes one line, such as "3 failed at example.com", for each of the `lines_max` largest event counts, and then
    /// the sum of the remaining counts.
    fn write_counts(&mut self, lines_max: usize) {
        let digest = &self.message.events;
        let mut counts: Vec<&EventCount> = digest.counts.iter().collect();
        counts.sort_by_key(|count| std::cmp::Reverse(count.count));

        let mut not_shown = digest.total();
        for entry in counts.into_iter().take(lines_max) {
            let word = self.word(entry.kind);
            let target = self.sanitized_host(&entry.target);
            self.write_line(format_args!("{} {word} at {target}", entry.count));
            if let Some(reason) = entry.reason {
                self.append(format_args!(": {}", reason.with_cause()));
            }
            not_shown = not_shown.saturating_sub(entry.count);
        }

        if not_shown > 0 {
            self.write_line(format_args!("{not_shown} with other targets or reasons"));
        }
    }

    /// Writes the details of one event, one to a line.
    fn write_event(&mut self, event: &AlertEvent, excerpt_bytes: usize) {
        if let Some(run) = event.run {
            let due = local_time(run.fire.due_ms, event.timezone.as_deref());
            self.write_line(format_args!("Due: {due}"));

            if let Some(reason) = run.reason {
                self.write_line(format_args!("Reason: {}", reason.with_cause()));
                if run.attempts > 1 {
                    self.append(format_args!(", after {} attempts", run.attempts));
                }
                if reason == Reason::HeartbeatLost {
                    self.write_line("The job may have done its work: check that before you retry");
                }
            }
        }

        if event.open_failures > 0 {
            self.write_line(format_args!(
                "Open failures: {} (retry or resolve them)",
                event.open_failures
            ));
        }
        if event.consecutive_failures > 1 {
            self.write_line(format_args!("Consecutive failures: {}", event.consecutive_failures));
        }

        self.write_line(format_args!("Target: {}", self.sanitized_host(&event.target)));
        self.write_excerpt(event, excerpt_bytes);
        if let Some(origin) = self.dashboard {
            self.write_line(link(origin, &self.message.namespace, event));
        }
    }

    /// Writes the event's excerpt, such as the receiver's response, as quoted lines of about `bytes_max` bytes in all.
    fn write_excerpt(&mut self, event: &AlertEvent, bytes_max: usize) {
        let lines = event.excerpt.trim().lines();

        // For an event about overdue work, xcron writes the excerpt itself, so it is not marked as a quote. It contains
        // a command that must stay complete, so each line may use `EXCERPT_BYTES`, whatever `bytes_max` is.
        if event.kind.is_overdue() {
            for line in lines {
                self.write_line(self.sanitized_line(line, EXCERPT_BYTES));
            }
            return;
        }

        let mut bytes_left = bytes_max;
        for line in lines {
            let has_room_for_text = bytes_left > QUOTE_PREFIX.len() + ELLIPSIS.len();
            if !has_room_for_text {
                self.write_line(format_args!("{QUOTE_PREFIX}{ELLIPSIS}"));
                break;
            }

            let line = self.sanitized(line, bytes_left - QUOTE_PREFIX.len());
            self.write_line(format_args!("{QUOTE_PREFIX}{line}"));
            bytes_left = bytes_left.saturating_sub("\n".len() + QUOTE_PREFIX.len() + line.len());
        }
    }

    /// Formats a callback's origin without its scheme, so that no chat service fetches it for a link preview.
    fn sanitized_host(&self, origin: &str) -> String {
        self.sanitized(origin.split_once("://").map_or(origin, |(_, rest)| rest), NAME_BYTES)
    }

    fn sanitized(&self, text: &str, bytes_max: usize) -> String {
        sanitized(text, bytes_max, self.kind)
    }

    /// Starts a new line with `text`.
    fn write_line(&mut self, text: impl std::fmt::Display) {
        self.append(format_args!("\n{text}"));
    }

    /// Continues the current line with `text`.
    fn append(&mut self, text: std::fmt::Arguments<'_>) {
        self.text.write_fmt(text).expect("a string takes every text");
    }
}

/// Says in one line what has happened to `task`, which is the name to show for the event's task.
pub(crate) fn headline(event: &AlertEvent, task: &str) -> String {
    // Round down to whole seconds, which are easier to read.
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

/// The phrase that follows a count of events of this kind, as in "3 failed".
pub(crate) fn word(kind: EventKind) -> &'static str {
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
