//! The wording of a notice, and what is left of it after a chat's escapes and size limit.

use std::process::Command;

use super::*;
use crate::features::overdue::item::command;

/// The `WeCom` text for `count` jobs with long findings, and the number of jobs that it does not name.
fn shortened(count: usize, id_bytes: usize, has_one_target: bool) -> (String, usize) {
    let ids: Vec<String> = (0..count).map(|number| format!("{number:j>id_bytes$}-job")).collect();
    let mut findings = Vec::new();
    for (number, id) in ids.iter().enumerate() {
        let mut finding = recurring(id);
        finding.message = "锁".repeat(400);
        if !has_one_target {
            finding.target = Some(format!("http://host-{number}"));
        }
        findings.push(finding);
    }

    let mut chat = Chat::new();
    chat.pass(1, &findings);
    let text = render(&chat.message(), ChannelKind::Wecom, None).text;
    assert!(text.len() <= text_bytes_max(ChannelKind::Wecom));

    let unnamed = ids.iter().filter(|id| !text.contains(*id)).count();
    (text, unnamed)
}

#[test]
fn paragraphs_are_shortened_before_a_name_is_dropped() {
    for has_one_target in [true, false] {
        let (text, unnamed) = shortened(12, 20, has_one_target);
        assert!(unnamed == 0 && !text.contains("Not shown"), "{text}");
    }
}

#[test]
fn dropped_names_are_counted() {
    for has_one_target in [true, false] {
        let (text, unnamed) = shortened(32, 60, has_one_target);
        assert!(text.contains(&format!("Not shown: {unnamed} more")), "{text}");
    }
}

#[test]
fn a_shell_reads_the_original_name_from_a_command_in_any_chat() {
    let long = "www.".repeat(200);
    for name in [
        "https://WWW.shop:1",
        "http://[::1]:80",
        "-x",
        "<!all> @a & 'b' $(c) [d](www.e)",
        &long,
    ] {
        let mut finding = recurring("t");
        finding.command = Some(command("www.team", "show", name, ""));
        let mut chat = Chat::new();
        chat.pass(1, &[finding]);

        for (_, kind) in ChannelKind::ALL {
            let text = render(&chat.message(), kind, None).text.replace("&amp;", "&");
            let pasted = text
                .lines()
                .find_map(|line| line.strip_prefix("Run: xcron"))
                .expect("a command");
            let has_markup = ["<", "@", "://", "www.", "]("].iter().any(|part| pasted.contains(part));
            assert!(kind == ChannelKind::Email || !has_markup, "{pasted}");

            let shell = Command::new("sh")
                .args(["-c", &format!(r"printf '%s\n' {pasted}")])
                .output();
            let printed = String::from_utf8(shell.expect("sh runs").stdout).expect("UTF-8");
            let arguments: Vec<&str> = printed.lines().collect();
            assert!(
                arguments.contains(&name) && arguments.contains(&"--namespace=www.team"),
                "{pasted}"
            );
        }
    }
}

#[test]
fn an_outage_beside_a_stuck_order_gets_an_example_of_its_own() {
    let order = |id: &str, reason: &str| {
        let mut finding = orders(1);
        finding.task = Some(id.to_owned());
        finding.reason = Some(reason.to_owned());
        finding.message = format!("Task {id} is retried");
        finding
    };

    let mut chat = Chat::new();
    chat.quotes_responses = true;
    chat.pass(1, &[order("stuck", "http_500"), order("new", "http_503")]);
    assert!(
        chat.last().contains("Task new is retried\n| response to new"),
        "{}",
        chat.last()
    );
}

#[test]
fn work_that_leaves_a_rule_before_its_first_notice_is_not_called_brief() {
    let job_elsewhere = |number| {
        let mut finding = recurring(&format!("job-{number}"));
        finding.target = Some(format!("http://host-{number}"));
        finding
    };
    let mut findings: Vec<_> = (0..MANY_TROUBLES).map(job_elsewhere).collect();
    let mut chat = Chat::new();
    chat.pass(1, &findings);

    findings.push(orders(1));
    chat.pass(1, &findings);
    findings[MANY_TROUBLES].alert_rules.clear();
    chat.rule().tasks = vec!["other".to_owned()];
    chat.pass(10, &findings);
    assert!(
        chat.last().contains("No longer followed: runs at shop"),
        "{}",
        chat.last()
    );
}
