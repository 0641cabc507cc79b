//! Runs the commands of README.md and the guides against fresh nodes, and compares the output.

mod pages;

use std::path::Path;
use std::process::Command;

use crate::harness::cluster::Cluster;
use crate::harness::eventually;
use crate::harness::node::Place;
use crate::harness::sink::Sink;
use crate::test_clock;

/// The node's address in the README.
const README_API: &str = "http://127.0.0.1:8000";
/// Matches any text, such as a request id or a time.
const ANYTHING: &str = "...";
/// The guides that have a page of the same name in `doc/zh`.
const TRANSLATED_GUIDES: [&str; 9] = [
    "alerts",
    "calendars",
    "clearing",
    "failures",
    "long-jobs",
    "orders",
    "prices",
    "rate-limits",
    "receivers",
];

#[tokio::test(flavor = "multi_thread")]
async fn the_readme_shows_the_real_output() {
    let readme = include_str!("../../README.md");
    let sink = Sink::start().await;
    let steps = transcript(&readme.replace("http://127.0.0.1:8009", &sink.url("/ok")));
    assert!(steps.len() >= 4, "the README has a transcript: {steps:?}");
    // On the real clock, the README's task could come due between two commands.
    let node = test_clock::start();
    for (command, wanted) in steps {
        let command = command.replace(README_API, node.url());
        let output = Command::new("sh").arg("-c").arg(&command).output().expect("sh runs");
        let printed = String::from_utf8_lossy(&output.stdout).trim_end().to_owned();
        assert!(
            matches(&wanted, &printed),
            "{command}\nprinted: {printed}\nREADME:  {wanted}"
        );
    }
}

/// Runs against three nodes. Lists can lag writes, so reads are repeated until they match.
#[tokio::test(flavor = "multi_thread")]
async fn the_troubleshooting_page_shows_the_real_output() {
    let steps = transcript(include_str!("../../doc/guides/troubleshooting.md"));
    assert!(steps.len() >= 10, "the page has a transcript: {steps:?}");
    follow(steps).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_guides_show_the_real_output() {
    let of = |folder: &str| {
        let read = |name| std::fs::read_to_string(format!("{}/doc/{folder}/{name}.md", env!("CARGO_MANIFEST_DIR")));
        transcript(
            &["clearing", "prices", "orders", "alerts"]
                .map(|name| read(name).expect("a guide"))
                .concat(),
        )
    };
    assert_eq!(of("guides"), of("zh"));
    let migration = transcript(include_str!("../../doc/guides/migrate/README.md"));
    follow([of("guides"), migration].concat()).await;
}

#[test]
fn chinese_examples_are_quoted_from_the_english_pages() {
    let read = |path: &str| std::fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join(path)).expect("a page");

    let assert_quoted = |name: &str, english: &str| {
        let chinese = read(&format!("doc/zh/{name}.md"));

        // Every second part is between fences.
        for block in chinese.split("```").skip(1).step_by(2) {
            assert!(english.contains(block), "only in doc/zh/{name}.md:\n{block}");
        }
    };

    for name in TRANSLATED_GUIDES {
        assert_quoted(name, &read(&format!("doc/guides/{name}.md")));
    }

    let migration = ["README", "crontab", "spring"].map(|name| read(&format!("doc/guides/migrate/{name}.md")));
    assert_quoted("migrate", &migration.concat());
    assert_quoted("spring", &read("src/sdk/java/README.md"));
}

/// The Python SDK's tests run the tutorial's shop. The guides quote paragraphs of it, without their indentation and with
/// `...` for a handler's body.
#[test]
fn the_guides_quote_the_shop_of_the_tutorial() {
    let unindent = |code: &str| code.lines().map(str::trim_start).collect::<Vec<_>>().join("\n");
    let tested = unindent(include_str!("../../doc/start/tutorial.md"));

    for page in [
        include_str!("../../doc/guides/long-jobs.md"),
        include_str!("../../doc/guides/orders.md"),
        include_str!("../../doc/guides/receivers.md"),
    ] {
        for block in page.split("```python\n").skip(1) {
            let (code, _) = block.split_once("```").expect("the block ends");
            for paragraph in unindent(code).split("\n\n") {
                let quoted = paragraph.trim_end_matches(ANYTHING);
                assert!(tested.contains(quoted), "not in the tutorial:\n{quoted}");
            }
        }
    }
}

/// The Python SDK's tests run every example of its README, so an exact quotation is tested too.
#[test]
fn python_examples_are_quoted_from_the_sdk_readme() {
    let tested = include_str!("../../src/sdk/python/README.md");
    for page in [
        include_str!("../../README.md"),
        include_str!("../../doc/zh/README.md"),
        include_str!("../../doc/reference/timers.md"),
    ] {
        for block in page.split("```python\n").skip(1) {
            let (code, _) = block.split_once("```").expect("the block ends");
            // The quick start uses the receiver of the demo, and the SDK's README uses that of `xcron listen`.
            let code = code.replace("127.0.0.1:8009", "127.0.0.1:9000");
            assert!(tested.contains(&code), "not in the SDK's README:\n{code}");
        }
    }
}

async fn follow(steps: Vec<(String, String)>) {
    let (place, cluster) = (Place::new(), Cluster::start(3).await);
    let program = Path::new(env!("CARGO_BIN_EXE_xcron")).parent().expect("a directory");
    let path = format!("{}:{}", program.display(), std::env::var("PATH").unwrap_or_default());
    for (command, wanted) in steps {
        let run = || {
            let mut shell = Command::new("sh");
            shell.env("PATH", &path).env("XDG_CONFIG_HOME", place.path("home"));
            shell.env("XCRON_API", cluster.apis()[0].to_string());
            let output = shell.arg("-c").arg(&command).output().expect("sh runs");
            String::from_utf8_lossy(&output.stdout).trim_end().to_owned()
        };
        if READS.iter().any(|read| command.starts_with(read)) {
            eventually(&format!("{command} to print\n{wanted}"), async || {
                matches(&plain(&wanted), &plain(&run())).then_some(())
            })
            .await;
        } else {
            let printed = run();
            assert!(
                matches(&plain(&wanted), &plain(&printed)),
                "{command}\nprinted: {printed}"
            );
        }
    }
    cluster.terminate().await;
}

/// Commands that change nothing, so they can be repeated.
const READS: [&str; 3] = ["xcron task explain", "xcron task list", "xcron runs --failed"];

/// The text with one instant for all instants, and one id for all ids of fires.
fn plain(text: &str) -> String {
    let is_variable = |word: &str| {
        let is_hex = word.len() == 32 && word.bytes().all(|byte| byte.is_ascii_hexdigit());
        is_hex || word.parse::<jiff::Timestamp>().is_ok()
    };
    let plain = |word: &str| {
        let bare = word.trim_end().trim_end_matches(['.', ':', ',']);
        if is_variable(bare) {
            word.replace(bare, "X")
        } else {
            word.to_owned()
        }
    };
    text.split_inclusive([' ', '\n']).map(plain).collect()
}

/// The commands after `$ ` in all console blocks, each with its output.
fn transcript(page: &str) -> Vec<(String, String)> {
    let blocks = page.split("```console\n").skip(1);
    let blocks = blocks.filter_map(|rest| rest.split("```").next());
    let steps = blocks.flat_map(|block| block.split("$ ").skip(1));
    steps
        .filter_map(|step| step.split_once('\n'))
        .map(|(command, wanted)| (command.to_owned(), wanted.trim_end().to_owned()))
        .collect()
}

/// Whether the output matches. `...` matches any text.
fn matches(wanted: &str, printed: &str) -> bool {
    let parts: Vec<_> = wanted.split(ANYTHING).collect();
    let (Some(first), Some(last)) = (parts.first(), parts.last()) else {
        return false;
    };
    let Some(mut rest) = printed.strip_prefix(first) else {
        return false;
    };
    for part in parts.iter().skip(1) {
        let Some(at) = rest.find(part) else { return false };
        rest = &rest[at + part.len()..];
    }
    rest.is_empty() || (parts.len() > 1 && last.is_empty())
}

#[test]
fn a_transcript_is_compared_strictly() {
    assert!(matches("a...c", "abbc"));
    assert!(matches("a...", "abbc"));
    assert!(!matches("a", "ab"));
    assert!(!matches("a...d", "abbc"));
    assert_eq!(plain("at 2026-12-23T01:39:02.714Z.\nb"), "at X.\nb");
}
