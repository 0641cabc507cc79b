//! The JSON bodies for the services that take more than a plain text.

use serde_json::{Value, json};

use crate::features::alerts::channel::ChannelKind;
use crate::features::alerts::channel::escape::{sanitized, sanitized_line};
use crate::features::alerts::channel::text::{render, url_encoded};
use crate::features::alerts::message::AlertMessage;
use crate::features::alerts::paging::{IncidentPage, PageState};

const DISCORD_CHARS_MAX: usize = 2_000;
/// The flag of a Discord message that turns off previews of links.
const DISCORD_SUPPRESS_EMBEDS: u32 = 1 << 2;
const CODE_FENCE: &str = "```";
/// Each block adds to the size of a Teams card, so further lines share the last one.
const TEAMS_BLOCKS_MAX: usize = 80;
/// `PagerDuty` takes a summary of up to 1,024 characters.
const PAGERDUTY_SUMMARY_BYTES_MAX: usize = 1_000;
const PAGERDUTY_LINE_BYTES_MAX: usize = 2_000;

/// Discord reads every message as Markdown, so the text goes into a code block, and its links below that.
pub fn discord_message(message: &AlertMessage, dashboard: Option<&str>) -> Value {
    let rendered = render(message, ChannelKind::Discord, dashboard).text;
    let (links, lines): (Vec<&str>, Vec<&str>) = rendered.lines().partition(|line| is_link(line, dashboard));

    // Even the shortest rendering can be too long, and Discord would then refuse all of it.
    let mut room = DISCORD_CHARS_MAX - 2 * (CODE_FENCE.len() + 1);
    let mut fits = |line: &&str| {
        let left = room.checked_sub(line.len() + 1);
        room = left.unwrap_or(room);
        left.is_some()
    };
    let mut content = vec![CODE_FENCE];
    content.extend(lines.into_iter().filter(&mut fits));
    content.push(CODE_FENCE);
    content.extend(links.into_iter().filter(&mut fits));

    json!({"content": content.join("\n"), "allowed_mentions": {"parse": []}, "flags": DISCORD_SUPPRESS_EMBEDS})
}

/// An Adaptive Card. Its `TextRun`s are not read as Markdown, and without `entities` it mentions nobody.
pub fn teams_message(message: &AlertMessage, dashboard: Option<&str>) -> Value {
    let rendered = render(message, ChannelKind::Teams, dashboard).text;

    let mut blocks = Vec::new();
    let mut spacing = "None";
    for line in rendered.splitn(TEAMS_BLOCKS_MAX, '\n') {
        if line.is_empty() {
            spacing = "Medium";
            continue;
        }

        let mut run = json!({"type": "TextRun", "text": line});
        if blocks.is_empty() {
            run["weight"] = "Bolder".into();
        } else if is_link(line, dashboard) {
            run["selectAction"] = json!({"type": "Action.OpenUrl", "url": line});
        }
        blocks.push(json!({"type": "RichTextBlock", "spacing": spacing, "inlines": [run]}));
        spacing = "None";
    }

    let card = json!({"type": "AdaptiveCard", "version": "1.2", "msteams": {"width": "Full"}, "body": blocks});
    let attachment =
        json!({"contentType": "application/vnd.microsoft.card.adaptive", "contentUrl": null, "content": card});
    json!({"type": "message", "attachments": [attachment]})
}

/// Whether a line of a rendered message is a link. Users' text cannot be one, because its URLs are broken up.
fn is_link(line: &str, dashboard: Option<&str>) -> bool {
    dashboard.is_some_and(|origin| line.starts_with(origin)) && !line.contains('\n')
}

/// The event for the first unsent page of the message, in the format of the Events API v2. `None` if the message is an
/// all-clear for incidents that the pager has never heard of.
pub fn pagerduty_event(message: &AlertMessage, routing_key: &str, dashboard: Option<&str>) -> Option<Value> {
    let kind = ChannelKind::Pagerduty;
    let page = match message.pages().into_iter().find(|page| page.is_unsent) {
        Some(page) => page,
        None if matches!(message.notice(), Some((_, 0))) => return None,
        // A test message, or one that was composed while the channel had another kind.
        None => {
            let rendered = render(message, ChannelKind::Email, None);
            let title = rendered.title.trim_start_matches("xcron: ");
            IncidentPage::untracked(&message.id.to_string(), PageState::Happened, title, &rendered.text)
        }
    };

    let mut event = json!({"routing_key": routing_key, "dedup_key": page.shown_key(), "event_action": "resolve"});
    if page.state == PageState::Resolved {
        return Some(event);
    }

    // PagerDuty passes these texts on to chats, so they are escaped as for a chat.
    let summary = sanitized(&format!("xcron: {}", page.summary), PAGERDUTY_SUMMARY_BYTES_MAX, kind);
    let lines = page.details.lines();
    let details: Vec<String> = lines
        .map(|line| sanitized_line(line, PAGERDUTY_LINE_BYTES_MAX, kind))
        .collect();

    event["event_action"] = "trigger".into();
    event["client"] = "xcron".into();
    event["payload"] = json!({
        "summary": summary,
        "source": "xcron",
        "severity": "error",
        "group": message.namespace,
        "custom_details": {"details": details.join("\n"), "alert_rule": message.rule},
    });
    if let Some(origin) = dashboard {
        event["client_url"] = format!("{origin}/?namespace={}", url_encoded(&message.namespace)).into();
    }
    Some(event)
}
