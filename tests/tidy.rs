//! Checks the rules of the source tree that neither clippy nor cargo-deny can check: imports between modules, translations,
//! links, and the form of files. `tests/tidy/rules.rs` has the rules. Each is tested here with a sample that breaks it.

#[path = "tidy/circles.rs"]
mod circles;
#[path = "tidy/code.rs"]
mod code;
#[path = "tidy/pages.rs"]
mod pages;
#[path = "tidy/parts.rs"]
mod parts;
#[path = "tidy/rules.rs"]
mod rules;

use std::fs;
use std::path::Path;

use circles::Sources;
use pages::dead_references;
use rules::{check_rust, check_text, same_names};

const ROOT: &str = env!("CARGO_MANIFEST_DIR");
/// Folders and files of the project.
const OWN: [&str; 12] = [
    "src",
    "tests",
    "sim",
    "scripts",
    "doc",
    ".ci",
    ".config",
    "README.md",
    "Cargo.toml",
    "clippy.toml",
    "deny.toml",
    "justfile",
];

/// Adds every file under `path`, as a path relative to the root with `/` as separator.
fn files(path: &Path, found: &mut Vec<String>) {
    if path.is_dir() {
        for entry in fs::read_dir(path).expect("a folder of the repository can be read") {
            let entry = entry.expect("a folder of the repository can be read");
            if entry.file_name() != "target" {
                files(&entry.path(), found);
            }
        }
    } else if path.is_file() {
        let relative = path.strip_prefix(ROOT).expect("it was found under the root");
        found.push(relative.to_str().expect("paths of the repository are UTF-8").to_owned());
    }
}

#[test]
fn the_repository_is_tidy() {
    let mut paths = Vec::new();
    for own in OWN {
        files(&Path::new(ROOT).join(own), &mut paths);
    }
    paths.sort();
    for expected in [
        "src/main.rs",
        "src/core/task.rs",
        "tests/tidy.rs",
        "scripts/test.sh",
        "Cargo.toml",
    ] {
        assert!(
            paths.iter().any(|path| path == expected),
            "{expected} was not looked at"
        );
    }
    let mut wrong = Vec::new();
    for path in &paths {
        let bytes = fs::read(Path::new(ROOT).join(path)).expect("a file of the repository can be read");
        let text = String::from_utf8_lossy(&bytes);
        wrong.extend(
            if Path::new(path).extension().is_some_and(|extension| extension == "rs") {
                check_rust(path, &text)
            } else {
                check_text(path, &text)
            },
        );
    }
    assert!(wrong.is_empty(), "\n{}\n", wrong.join("\n"));
}

/// Path and text of all files below these folders with this extension.
fn texts(roots: &[&str], extension: &str) -> Vec<(String, String)> {
    let mut paths = Vec::new();
    for root in roots {
        files(&Path::new(ROOT).join(root), &mut paths);
    }
    paths.retain(|path| Path::new(path).extension().is_some_and(|found| found == extension));
    let text =
        |path: &String| fs::read_to_string(Path::new(ROOT).join(path)).expect("a file of the repository can be read");
    paths.into_iter().map(|path| (path.clone(), text(&path))).collect()
}

#[test]
fn every_text_for_people_has_its_translation_and_none_is_left_over() {
    const DASHBOARD: &str = "src/dashboard/";
    const PROBLEMS: &str = "src/types/cluster/problem";

    check_catalog("src/dashboard/zh.tsv", |path| path.starts_with(DASHBOARD));
    check_catalog("src/types/cluster/problem/zh.tsv", |path| path.starts_with(PROBLEMS));
    check_catalog("src/types/language/zh.tsv", |path| {
        !path.starts_with(DASHBOARD) && !path.starts_with(PROBLEMS)
    });
}

/// The dashboard finds the API's advice by its words, so a reworded error would silently lose its replacement.
#[test]
fn the_advice_that_the_dashboard_replaces_is_in_the_source() {
    let words = |text: &str| text.replace('\\', "").split_whitespace().collect::<Vec<_>>().join(" ");
    let sources: String = texts(&["src"], "rs").iter().map(|(_, text)| words(text)).collect();
    let (_, table) = texts(&["src/dashboard/api_text/advice.tsv"], "tsv").remove(0);

    let patterns = table.lines().filter_map(|line| Some(line.split_once('\t')?.0));
    let is_known = |pattern: &&str| {
        // The source may have a placeholder where the pattern has a value, so four words in a row suffice.
        let pieces: Vec<&str> = pattern.split(' ').collect();
        pieces.len() < 4 || pieces.windows(4).any(|four| sources.contains(&four.join(" ")))
    };
    let unknown: Vec<_> = patterns.filter(|pattern| !is_known(pattern)).collect();
    assert!(unknown.is_empty(), "{unknown:#?}");
}

#[test]
fn chinese_has_one_word_for_each_thing() {
    let files = [texts(&["src"], "tsv"), texts(&["doc/zh"], "md")].concat();
    assert!(files.len() >= 5, "{} files were looked at", files.len());
    let words = [
        ("你的", "您的"),
        ("计划", "调度规则"),
        ("时间表", "调度规则"),
        ("到期", "触发时间"),
        ("通道", "渠道"),
        ("作业", "长任务"),
        ("重发", "手动重试"),
    ];
    for (path, text) in files {
        for (wrong, right) in words {
            assert!(!text.contains(wrong), "{path}: write {right}, not {wrong}");
        }
        assert!(!text.replace("限流", "").contains('流'), "{path}: a flow is 限流组");
    }
}

/// `is_user` selects the source files whose texts are in this catalog.
fn check_catalog(catalog: &str, is_user: fn(&str) -> bool) {
    let files = [texts(&["src"], "rs"), texts(&["src"], "html")].concat();
    let users = files.iter().filter(|(path, _)| is_user(path));
    let sources: String = users.map(|(_, text)| text.as_str()).collect();
    let (_, table) = texts(&[catalog], "tsv").remove(0);
    let known: Vec<&str> = table
        .lines()
        .filter_map(|line| Some(line.split_once('\t')?.0))
        .collect();
    let used = sources
        .split(".t(")
        .skip(1)
        .filter_map(|rest| rest.trim_start().strip_prefix('"')?.split('"').next());
    let (translated, missing): (Vec<&str>, Vec<&str>) = used.partition(|text| known.contains(text));
    assert!(missing.is_empty(), "add to {catalog}: {missing:#?}");
    // Words of the API, such as `running`, are translated where they are shown.
    let is_used = |text: &&str| {
        let quoted = format!("\"{text}\"");
        translated.contains(text) || files.iter().any(|(_, source)| source.contains(&quoted))
    };
    let unused: Vec<_> = known.iter().filter(|text| !is_used(text)).collect();
    let least = if catalog.contains("dashboard") { 100 } else { 50 };
    assert!(translated.len() > least && unused.is_empty(), "{unused:#?}");
}

#[test]
fn references_in_pages_exist() {
    let code = texts(&["src", "sim", "tests"], "rs");
    let pages = texts(&["doc", "README.md"], "md");
    assert!(pages.len() > 10, "{} pages were looked at", pages.len());
    let dead = pages.iter().flat_map(|(page, text)| dead_references(page, text, &code));
    let dead: Vec<String> = dead.collect();
    assert!(dead.is_empty(), "\n{}\n", dead.join("\n"));
}

#[test]
fn links_between_pages_have_targets() {
    let dead = pages::dead_links(&texts(&["doc", "README.md", "src"], "md"), Path::new(ROOT));
    assert!(dead.is_empty(), "{dead:#?}");
}

#[test]
fn a_dead_reference_is_found() {
    let code = [("src/raft/group.rs".to_owned(), "pub struct Group;".to_owned())];
    let dead = |text: &str| dead_references("a.md", text, &code).len();
    for there in [
        "`raft/group.rs`",
        "`group.rs::Group`, `src/*.rs`",
        "x.rs",
        "`cargo run`",
    ] {
        assert_eq!(dead(there), 0, "{there}");
    }
    for gone in ["`raft/groups.rs`", "`group.rs::Groups`", "`a` and `oup.rs`"] {
        assert_eq!(dead(gone), 1, "{gone}");
    }
}

mod long {
    use super::*;

    #[test]
    fn files_have_no_circular_dependencies() {
        let texts = texts(&["src", "sim"], "rs");
        let mut found = Vec::new();
        let crates = texts.iter().filter_map(|(path, _)| path.strip_suffix("lib.rs"));
        for root in crates {
            let texts = texts.iter().map(|(path, text)| (path.as_str(), text.as_str()));
            let sources = Sources::new(root, texts);
            found.extend(sources.circles().iter().map(|circle| circle.join("\n")));
        }
        assert!(found.is_empty(), "\n{}\n", found.join("\n\n"));
    }
}

#[test]
fn core_has_no_circle_through_a_parent_module() {
    let texts = texts(&["src/core"], "rs");
    let sources = Sources::new(
        "src/core/",
        texts.iter().map(|(path, text)| (path.as_str(), text.as_str())),
    );

    let circles = sources.circles_with_parents();
    assert!(circles.is_empty(), "{circles:#?}");
}

#[test]
fn a_parent_depends_on_the_names_that_it_uses_but_not_on_its_re_exports() {
    let child = ("src/a/b.rs", "use crate::a::A;\npub struct B(A);");
    for (parent, circles) in [
        ("pub use b::B;\npub struct A;", 0),
        ("pub use b::B;\npub struct A(Box<B>);", 1),
    ] {
        let sources = Sources::new("src/", [("src/a.rs", parent), child].into_iter());
        assert_eq!(sources.circles_with_parents().len(), circles, "{parent}");
    }
}

#[test]
fn the_modules_of_the_simulation_have_no_circular_dependencies() {
    let texts = texts(&["sim/src"], "rs");
    let sources = Sources::new(
        "sim/src/",
        texts.iter().map(|(path, text)| (path.as_str(), text.as_str())),
    );
    assert_eq!(sources.module_circles(), Vec::<Vec<String>>::new());
}

#[test]
fn no_two_public_types_have_one_name() {
    // A type of the API may have the name of the type that the engine has for the same thing.
    let engine = [
        "src/cluster",
        "src/core",
        "src/fire",
        "src/runtime",
        "src/outbound",
        "src/schedule",
        "src/server",
        "src/storage",
        "src/bench",
        "src/backup",
        "src/worker",
        "src/cli",
    ];
    // A type of `v1` has the name of the released type that it succeeds.
    let mut released = texts(&["src/types", "src/client"], "rs");
    released.retain(|(path, _)| !path.starts_with("src/types/v1/"));
    let current = texts(&["src/types/v1", "src/client"], "rs");

    for texts in [texts(&engine, "rs"), released, current, texts(&["sim/src"], "rs")] {
        let same = same_names(texts.iter().map(|(path, text)| (path.as_str(), text.as_str())));
        assert!(same.is_empty(), "\n{}\n", same.join("\n"));
    }
    let (a, b) = (
        "pub struct Parts;\npub enum Kind {}",
        "pub type Parts<T> = T;\npub(super) struct Kind;",
    );
    assert_eq!(
        same_names([("src/a.rs", a), ("src/b.rs", b)].into_iter()),
        ["Parts: src/a.rs, src/b.rs"]
    );
}

#[test]
fn imports_name_the_whole_path() {
    breaks(
        "src/cluster/net/link.rs",
        "use super::frame::Frame;",
        "begins with crate::",
    );
    breaks(
        "src/cluster/net/link.rs",
        "pub use super::frame::Frame;",
        "begins with crate::",
    );
    passes(
        "src/cluster/net/link.rs",
        "use crate::net::frame::Frame;\nfn f() { super::g(); }",
    );
    passes("src/cluster/net/tests.rs", "use super::*;");
}

#[test]
fn a_circle_through_a_re_export_is_found() {
    let circles = |files: &[(&str, &str)]| {
        let sources = Sources::new("src/", files.iter().copied());
        sources
            .circles()
            .into_iter()
            .map(|circle| circle.join(", "))
            .collect::<Vec<_>>()
    };
    let parent = ("src/a.rs", "mod b;\nmod c;\npub use b::B;");
    let (b, c) = (("src/a/b.rs", "use super::c::C;\npub struct B(C);"), "pub struct C;");
    assert_eq!(circles(&[parent, b, ("src/a/c.rs", c)]), [""; 0]);
    let back = "pub struct C;\nfn f(b: super::B) {}";
    assert_eq!(
        circles(&[parent, b, ("src/a/c.rs", back)]),
        ["src/a/b.rs needs src/a/c.rs, src/a/c.rs needs src/a/b.rs"]
    );
    let by_module = "use crate::a::b;\npub struct C;\nfn f() { b::B::new(); }";
    assert_eq!(
        circles(&[parent, b, ("src/a/c.rs", by_module)]),
        ["src/a/b.rs needs src/a/c.rs, src/a/c.rs needs src/a/b.rs"]
    );
}

/// Checks that the sample breaks exactly one rule, in its second line. The first line is the header.
#[track_caller]
fn breaks(path: &str, sample: &str, what: &str) {
    let found = check_rust(path, &format!("//! Sample.\n{sample}\n"));
    assert_eq!(found.len(), 1, "{sample}: {found:?}");
    assert!(
        found[0].starts_with(&format!("{path}:2: ")) && found[0].contains(what),
        "{sample}: {found:?}"
    );
}

#[track_caller]
fn passes(path: &str, sample: &str) {
    assert_eq!(
        check_rust(path, &format!("//! Sample.\n{sample}\n")),
        Vec::<String>::new(),
        "{sample}"
    );
}

#[test]
fn a_limited_import_is_found_in_every_form() {
    for sample in [
        "use std::fs::File;",
        "use std::{fmt::Debug, fs::{self, File}};",
        "use std::fs;",
        "fn f() { std::fs::read(); }",
        "fn f(x: Vec<std::fs::File>) {}",
    ] {
        breaks("src/fire/group.rs", sample, "std::fs may be named only");
    }
}

#[test]
fn a_node_id_in_the_log_is_hexadecimal() {
    let what = "%NodeHex(node)";
    breaks(
        "src/cluster/net/link.rs",
        "fn f() { tracing::info!(node, %address, \"x\"); }",
        what,
    );
    breaks(
        "src/cluster/net/link.rs",
        "fn f() { warn!(%address, ?voters, \"x\"); }",
        what,
    );
    passes(
        "src/cluster/net/link.rs",
        "fn f() { info!(node = %NodeHex(node), \"node, x\"); g(node); }",
    );
}

#[test]
fn comments_strings_and_tests_may_name_anything() {
    passes(
        "src/core/task.rs",
        "// use std::fs;\nconst TEXT: &str = \"std::fs::read\";",
    );
    passes(
        "src/core/task.rs",
        "#[cfg(test)]\nmod tests {\n    use std::fs;\n}\nuse std::fmt;",
    );
    for tests in ["src/core/task/tests.rs", "src/core/task_tests.rs", "src/core/suite.rs"] {
        passes(tests, "use std::fs;");
    }
    passes(
        "src/core/task.rs",
        "fn f<'a>(x: &'a X) -> impl Iterator + use<'a> { x.iter() }",
    );
}

#[test]
fn code_after_a_test_module_is_checked() {
    let found = check_rust(
        "src/core/a.rs",
        "//! S.\n#[cfg(test)]\nmod t { fn f() { g('{', '\"'); } }\nuse tokio::time;\n",
    );
    assert_eq!(found, ["src/core/a.rs:4: core never names tokio"]);
    let found = check_rust("src/core/a.rs", "//! S.\n#[cfg(test)]\nmod tests;\nuse tokio::time;\n");
    assert_eq!(found, ["src/core/a.rs:4: core never names tokio"]);
}

#[test]
fn each_limited_crate_is_found_outside_its_place() {
    for (name, allowed_file) in [
        ("fjall", "src/storage/store/fjall_kv/a.rs"),
        ("lsm_tree", "src/storage/store/fjall_kv/a.rs"),
        ("raft_rs", "src/cluster/raft/log.rs"),
        ("chitchat", "src/cluster/gossip/driver.rs"),
        ("std::env", "src/cli/a.rs"),
        ("std::fs", "src/storage/wal/files.rs"),
        ("std::process", "src/cli/a.rs"),
    ] {
        for sample in [
            format!("use {name}::X;"),
            format!("fn f() {{ {name}::x(); }}"),
            format!("use ::{name};"),
        ] {
            breaks(
                "src/storage/wal/frame.rs",
                &sample,
                &format!("{name} may be named only in "),
            );
            passes(allowed_file, &sample);
        }
    }
    breaks(
        "src/server/node/recover.rs",
        "use xcron_cluster::format1::X;",
        "xcron_cluster::format1 may be named",
    );
    assert_eq!(rules::ONLY.len(), 8, "each row has its sample above");
    breaks(
        "src/server/a.rs",
        "use std::{collections::BTreeMap, fs::File};",
        "std::fs may be named only in",
    );
    passes(
        "src/cluster/raft/a.rs",
        "use crate::store::fjall_kv::X;\nuse std::fmt;\nlet fs = x.fs();",
    );
}

#[test]
fn core_neither_awaits_nor_does_io() {
    for name in ["tokio", "futures_util", "std::io", "std::net", "std::thread", "tracing"] {
        breaks(
            "src/core/a.rs",
            &format!("use {name}::X;"),
            &format!("core never names {name}"),
        );
        passes("src/cluster/raft/a.rs", &format!("use {name}::X;"));
    }
    breaks("src/core/a.rs", "async fn f() {}", "core never awaits");
    breaks("src/core/a.rs", "let x = f().await;", "core never awaits");
}

#[test]
fn unfinished_work_is_found() {
    breaks("tests/it/a.rs", "#[ignore = \"slow\"]", "no test");
    breaks("src/types/id.rs", "#[ignore]", "no test");
    for note in [concat!("TO", "DO"), concat!("FIX", "ME")] {
        breaks("src/types/id.rs", &format!("// {note}: later"), "a note to self");
        assert_eq!(check_text("scripts/a.sh", &format!("# {note}\n")).len(), 1);
    }
    passes(
        "src/types/id.rs",
        concat!("const AUTO", "DOC: u8 = 1; // mas", "TO", "DON"),
    );
}

#[test]
fn only_a_migration_names_a_release() {
    let what = "only a migration may name a release";
    for comment in [
        "// Release 0.3.0 lacks it.",
        "// Since 0.1.0.",
        "// Older releases lack it.",
    ] {
        breaks("src/fire/flows.rs", comment, what);
        passes("src/cluster/format1/group.rs", comment);
    }
    passes("src/fire/flows.rs", "// The network 10.0.1.0, and 0.1.0.0.");
    assert_eq!(check_text("src/sdk/go/timers.go", "// Since 0.4.0.").len(), 1);
}

#[test]
fn only_the_core_names_a_marker() {
    let code = "fn f() { g(TrackingOp::KeepCauses); }";
    breaks("src/fire/flows.rs", code, "knows the markers");
    passes("src/core/history.rs", code);
}

#[test]
fn a_reader_asks_for_all_open_failures() {
    let sample = "fn f() { state.failures.recent(); }";

    breaks("src/core/form/show.rs", sample, "overlooks some open failures");
    passes("src/core/apply/fire.rs", sample);
}

#[test]
fn a_path_of_one_machine_is_found() {
    for place in [
        concat!("/ho", "me/me/x"),
        concat!("/ro", "ot/x"),
        concat!("/Us", "ers/me"),
        concat!("/wo", "rk/x"),
    ] {
        breaks(
            "src/types/id.rs",
            &format!("const P: &str = \"{place}\";"),
            "a path of one machine",
        );
        assert_eq!(check_text("doc/a.md", &format!("in `{place}`\n")).len(), 1);
    }
    passes(
        "src/types/id.rs",
        concat!("const P: &str = \"http://127.0.0.1/api/wo", "rk/x\"; // $HO", "ME"),
    );
}

#[test]
fn the_form_of_a_file_is_checked() {
    assert_eq!(check_rust("src/types/id.rs", "use std::fmt;\n").len(), 1, "no header");
    let long = |lines| format!("//! Sample.{}", "\n".repeat(lines));
    assert_eq!(check_rust("src/types/id.rs", &long(600)), Vec::<String>::new());
    assert!(check_rust("src/types/id.rs", &long(601))[0].contains("at most 600 lines"));
}

#[test]
fn only_comments_and_literals_are_blanked() {
    for (text, code) in [
        ("a // b\nc", "a     \nc"),
        ("a /* b /* c */ d */ e", "a                   e"),
        (r#"f("a\"b", 'c', '"', '\'', b"d")"#, "f(      ,    ,    ,     , b   )"),
        ("r#\"a\"b\"# + r#type + br\"c\"", "         + r#type + b    "),
        (
            "fn f<'a>(x: &'a str) -> &'static str",
            "fn f<'a>(x: &'a str) -> &'static str",
        ),
        ("'\u{e4}' x 'a", "     x 'a"),
        ("\"open", "     "),
    ] {
        assert_eq!(code::without_comments_and_literals(text), code, "{text}");
    }
}
