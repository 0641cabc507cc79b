//! Renders an alert message as plain text that fits a service's size limit.
//!
//! Messages use no markup, but services interpret even plain text: Slack, Feishu and `WeCom` read mentions in angle
//! brackets, and all of them turn URLs into links and fetch previews. Users' text is therefore escaped by
//! [`MessageWriter::sanitized`], and only the dashboard link is clickable.

use std::fmt::Write;

use url::form_urlencoded::byte_serialize;

use crate::features::alerts::channel::ChannelKind;
use crate::features::alerts::message::{AlertEvent, AlertMessage, EventCount, EventKind, EventRun};
use crate::features::overdue::item::{RETRY_MANY, command};
use crate::reason::Reason;
use xcron_schedule::local_time;
use xcron_types::instant::duration;
use xcron_types::text::escaped;

/// Marks the place where text was truncated.
const CUT: &str = "…";
/// Prefix for each quoted line of a response or job output, so that the line cannot be mistaken for xcron's own text.
const QUOTE: &str = "| ";
/// Maximum size of an escaped excerpt. `SHORT_EXCERPT_BYTES` applies instead if the message would be too long.
const EXCERPT_BYTES: usize = 1_200;
const SHORT_EXCERPT_BYTES: usize = 200;
/// Maximum size of an id or a target after escaping.
const NAME_BYTES: usize = 300;
/// Maximum size of a line of a notice about incidents, after escaping.
const NOTICE_LINE_BYTES: usize = 600;
/// Number of summary lines, such as "3 failed at example.com", that are kept for as long as possible when an alert is
/// shortened.
const TOP_COUNT_LINES: usize = 5;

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
        // Slack asks for at most 4,000 characters.
        ChannelKind::Slack => 4_000,
        ChannelKind::Wecom => 2_048,
        // DingTalk and Feishu limit the request to 20,000 bytes, and JSON escaping may double the text's size.
        ChannelKind::Dingtalk | ChannelKind::Feishu => 9_000,
        ChannelKind::Webhook | ChannelKind::Email => 32 << 10,
    }
}

/// The dashboard URL of the event's run, or of its task if the run has no outcome yet. `origin` is the dashboard's
/// origin.
pub(super) fn link(origin: &str, namespace: &str, event: &AlertEvent) -> String {
    let [task, namespace] = [&event.task, namespace].map(|text| byte_serialize(text.as_bytes()).collect::<String>());

    // `reason` says why a run ended, except in an overdue event, whose run is unfinished.
    let ended_run = event.run.filter(|run| run.reason.is_some() && !event.kind.is_overdue());
    let run = match ended_run {
        // Periods (days, weeks or months to process) that fail without an attempt, as missed ones do, can share one
        // event. Link to the task's page, which lists them all.
        Some(run) if run.attempts == 0 && run.fire.trigger.period().is_some() => String::new(),
        // The API shows no id for a skipped run, so identify the run by its due time.
        Some(run) if was_skipped(run) => format!("/runs/{}", run.fire.due_ms),
        Some(run) => format!("/runs/{}", run.id),
        None => String::new(),
    };

    format!("{origin}/tasks/{task}{run}?namespace={namespace}")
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
    if let Some((notice, _)) = message.notice() {
        return writer.notice(notice);
    }

    let title = writer.title();
    for layout in Layout::longest_first(message) {
        writer.text.clone_from(&title);
        writer.body(layout);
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
    /// Excerpts are shortened first. Then all detailed events but one are dropped, and then the count lines, such as "3
    /// failed at example.com". The last layout has neither.
    fn longest_first(message: &AlertMessage) -> impl Iterator<Item = Self> {
        let full = Self {
            detailed_events: message.events.samples.len(),
            count_lines: message.events.counts.len(),
            excerpt_bytes: EXCERPT_BYTES,
        };
        let fewer_events = (1..=full.detailed_events)
            .rev()
            .map(move |detailed_events| Self::with_short_excerpts(detailed_events, full.count_lines));
        let fewer_count_lines = (TOP_COUNT_LINES..full.count_lines)
            .rev()
            .map(|count_lines| Self::with_short_excerpts(1, count_lines));
        let minimal = [Self::with_short_excerpts(1, 1), Self::default()];

        std::iter::once(full)
            .chain(fewer_events)
            .chain(fewer_count_lines)
            .chain(minimal)
    }

    fn with_short_excerpts(detailed_events: usize, count_lines: usize) -> Self {
        Self {
            detailed_events,
            count_lines,
            excerpt_bytes: SHORT_EXCERPT_BYTES,
        }
    }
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
    /// `notice` has a title line, paragraphs about the incidents, and a summary paragraph. If it is too long, incidents
    /// are dropped from the end. The summary stays, because it has the totals and the commands to run.
    fn notice(mut self, notice: &str) -> Rendered {
        // The text has been blanked if the reader may not see receivers' responses. Show a generic title then.
        let notice = if notice.is_empty() { "xcron: incidents" } else { notice };
        let (title, body) = notice.split_once('\n').unwrap_or((notice, ""));
        let title = self.sanitized(title, NAME_BYTES);

        let paragraphs: Vec<&str> = body.trim().split("\n\n").collect();
        let (summary, droppable) = paragraphs.split_last().expect("a split is never empty");
        for shown_count in (0..=droppable.len()).rev() {
            self.text.clone_from(&title);
            for paragraph in &droppable[..shown_count] {
                self.paragraph(paragraph);
            }
            if shown_count < droppable.len() {
                self.paragraph(&format!("Not shown: {} more", droppable.len() - shown_count));
            }
            self.paragraph(summary);
            self.footer();

            if self.text.len() <= text_bytes_max(self.kind) {
                break;
            }
        }
        Rendered { title, text: self.text }
    }

    fn paragraph(&mut self, text: &str) {
        self.line("");
        for line in text.lines() {
            self.line(self.sanitized(line, NOTICE_LINE_BYTES));
        }
    }

    /// Ends a message about incidents (troubles such as a failing task) with a dashboard link and the rule's name.
    ///
    /// With one open incident and one sample event, the link leads to that event's run or task, and otherwise to the
    /// namespace.
    fn footer(&mut self) {
        let AlertMessage { namespace, rule, .. } = self.message;
        let has_one_incident = self
            .message
            .notice()
            .is_some_and(|(_text, open_incidents)| open_incidents == 1);
        match (self.dashboard, self.message.samples()) {
            (Some(origin), [event]) if has_one_incident => self.line(link(origin, namespace, event)),
            (Some(origin), _) => {
                let namespace: String = byte_serialize(namespace.as_bytes()).collect();
                self.line(format_args!("{origin}/?namespace={namespace}"));
            }
            (None, _) => {}
        }

        let [rule, namespace] = [rule, namespace].map(|name| self.sanitized(name, NAME_BYTES));
        self.line(format_args!("Alert rule {rule}, namespace {namespace}"));
    }

    /// Writes the text below the title.
    fn body(&mut self, layout: Layout) {
        let message = self.message;
        let namespace = self.sanitized(&message.namespace, NAME_BYTES);
        if message.is_test() {
            return self.line(format_args!("This channel of the namespace {namespace} works."));
        }

        if self.only_event().is_none() {
            self.digest(layout);
        } else if layout.detailed_events > 0 {
            self.event(&message.events.samples[0], layout.excerpt_bytes);
        }
        self.suggest_bulk_retry();

        let rule = self.sanitized(&message.rule, NAME_BYTES);
        self.line(format_args!("Alert rule {rule}, namespace {namespace}"));
    }

    /// Writes a summary of several events: their time range, their counts, and some of them in full.
    fn digest(&mut self, layout: Layout) {
        let digest = &self.message.events;
        let first = local_time(digest.first_ms, None);
        let last = local_time(digest.last_ms, None);
        self.line(format_args!("From {first} to {last}"));
        self.counts(layout.count_lines);

        let mut not_shown = digest.total();
        for event in digest.samples.iter().take(layout.detailed_events) {
            self.line(format_args!("\n{}", self.headline(event)));
            self.event(event, layout.excerpt_bytes);
            not_shown = not_shown.saturating_sub(event.count);
        }

        self.line("");
        if not_shown > 0 {
            self.line(format_args!("Not shown: {not_shown} more"));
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
        let command = self.sanitized(&command, NAME_BYTES);
        self.line(format_args!("To retry them together, start with: {command}"));
    }

    /// Writes one line, such as "3 failed at example.com", for each of the `lines_max` largest event counts, and then the
    /// sum of the remaining counts.
    fn counts(&mut self, lines_max: usize) {
        let digest = &self.message.events;
        let mut counts: Vec<&EventCount> = digest.counts.iter().collect();
        counts.sort_by_key(|count| std::cmp::Reverse(count.count));

        let mut not_shown = digest.total();
        for entry in counts.into_iter().take(lines_max) {
            let word = self.word(entry.kind);
            let target = self.target(&entry.target);
            self.line(format_args!("{} {word} at {target}", entry.count));
            if let Some(reason) = entry.reason {
                self.add(format_args!(": {}", reason.with_cause()));
            }
            not_shown = not_shown.saturating_sub(entry.count);
        }

        if not_shown > 0 {
            self.line(format_args!("{not_shown} with other targets or reasons"));
        }
    }

    /// Writes the details of one event, one to a line.
    fn event(&mut self, event: &AlertEvent, excerpt_bytes: usize) {
        if let Some(run) = event.run {
            let due = local_time(run.fire.due_ms, event.timezone.as_deref());
            self.line(format_args!("Due: {due}"));

            if let Some(reason) = run.reason {
                self.line(format_args!("Reason: {}", reason.with_cause()));
                if run.attempts > 1 {
                    self.add(format_args!(", after {} attempts", run.attempts));
                }
                if reason == Reason::HeartbeatLost {
                    self.line("The job may have done its work: check that before you retry");
                }
            }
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
        self.excerpt(event, excerpt_bytes);
        if let Some(origin) = self.dashboard {
            self.line(link(origin, &self.message.namespace, event));
        }
    }

    /// Quotes the event's excerpt line by line, until `bytes_max` are used up.
    fn excerpt(&mut self, event: &AlertEvent, bytes_max: usize) {
        let lines = event.excerpt.trim().lines();

        // The excerpt of an overdue event is xcron's own text, and contains a command to copy. Each line therefore gets
        // the largest size limit, however small `bytes_max` is.
        if event.kind.is_overdue() {
            for line in lines {
                self.line(self.sanitized(line, EXCERPT_BYTES));
            }
            return;
        }

        let mut bytes_left = bytes_max;
        for line in lines {
            if bytes_left <= QUOTE.len() + CUT.len() {
                self.line(format_args!("{QUOTE}{CUT}"));
                break;
            }

            let line = self.sanitized(line, bytes_left - QUOTE.len());
            self.line(format_args!("{QUOTE}{line}"));
            bytes_left = bytes_left.saturating_sub("\n".len() + QUOTE.len() + line.len());
        }
    }

    /// Formats a callback's origin without its scheme, so that no chat service fetches it for a link preview.
    fn target(&self, origin: &str) -> String {
        self.sanitized(origin.split_once("://").map_or(origin, |(_, rest)| rest), NAME_BYTES)
    }

    /// Escapes user-supplied text so that it cannot create mentions or links, as one line of at most `bytes_max` bytes.
    fn sanitized(&self, text: &str, bytes_max: usize) -> String {
        let without_tabs = text.replace('\t', " ");
        // Line breaks and other control characters become visible escape sequences.
        let single_line = escaped(&without_tabs);

        let mut output = String::new();
        // The longest prefix that leaves room for the truncation mark.
        let mut cut_at = 0;

        for c in single_line.chars() {
            let follows = |suffix: &str| {
                let end = output.len().checked_sub(suffix.len()).and_then(|at| output.get(at..));
                end.is_some_and(|end| end.eq_ignore_ascii_case(suffix))
            };
            match c {
                // A mail in plain text has neither mentions nor previews.
                _ if self.kind == ChannelKind::Email => output.push(c),
                // Look-alike characters keep the text readable, but form no mention.
                '<' => output.push('‹'),
                '>' => output.push('›'),
                '@' => output.push('＠'),
                '&' if self.kind == ChannelKind::Slack => output.push_str("&amp;"),
                // Break up URLs, bare host names and Markdown links.
                '/' if follows(":/") => output.push_str(" /"),
                '.' if follows("www") => output.push_str("[.]"),
                '(' if follows("]") => output.push_str(" ("),
                _ => output.push(c),
            }

            if output.len() > bytes_max {
                output.truncate(cut_at);
                return output + CUT;
            }
            if output.len() + CUT.len() <= bytes_max {
                cut_at = output.len();
            }
        }
        output
    }

    fn line(&mut self, text: impl std::fmt::Display) {
        self.add(format_args!("\n{text}"));
    }

    fn add(&mut self, text: std::fmt::Arguments<'_>) {
        self.text.write_fmt(text).expect("a string takes every text");
    }
}

/// Says in one line what has happened to `task`, which is the name to show for the event's task.
pub(crate) fn headline(event: &AlertEvent, task: &str) -> String {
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
