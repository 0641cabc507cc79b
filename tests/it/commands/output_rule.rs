//! The rule for output, checked for every command that the help declares: with `-o json`, standard output has only JSON,
//! and a bulk command has `--dry-run`.

use std::collections::BTreeSet;
use std::fs;

use serde_json::Value;

use crate::commands::fixture::Fixture;
use crate::commands::{TARGET, User, told};

/// The commands that report nothing: they run until they are stopped, or their output is the content of a file.
const EXEMPT: [&str; 6] = ["serve", "dev", "listen", "export", "completion", "man"];
/// A command with one of these flags changes many things at once.
const BULK_FLAGS: [&str; 2] = ["--yes", "--in-doubt"];

/// A use of every command, in an order in which they work. `URL` stands for a target, `API` for the node, and `HOST` for a
/// local address. A leading `-` marks a line that has nothing to list, and `!` one that fails here.
const LINES: &str = "\
    task create --id a --every 1h --label team=x --to URL
    task create --id days --cron @yearly --period day --to URL
    task list
    task show a
    task explain a
    task history broken --responses
    - task logs broken
    task update a --every 2h
    task revisions a
    task rollback a 1
    task update-many --label team=x --patch {} --yes
    task move http://old.example http://new.example --yes
    task touch a --after 3h
    task skip-next a
    task pause --label team=x --dry-run
    task pause --label team=x --yes
    task pause --label team=none --yes
    task resume --label team=x --yes
    task run --label team=none --yes
    ! task cancel-run days
    ! task backfill days
    - task periods days
    - task ledgers
    ! task purge-ledger a --note why
    runs --failed --responses
    task retry --all --dry-run
    task resolve broken --note why
    task delete --label team=x --yes
    stats
    check
    cron next @daily --human
    forecast
    secret billing --api API
    worker --check --config jobs.toml
    plan -f tasks.yaml
    apply -f tasks.yaml --dry-run
    apply -f tasks.yaml --yes
    import tasks.ndjson --dry-run
    import tasks.ndjson
    import --from crontab crontab --to URL --timezone UTC --paused --yes
    task delete imported
    import --undelete tasks.ndjson --include-deleted-by-id
    calendar set cn --weekend sat,sun
    calendar import cn days.txt
    calendar list
    calendar show cn
    calendar delete cn
    flow set f --rate 1/s
    flow update f --concurrency 1
    flow pause f
    flow resume f
    flow show f
    flow list
    channel set c --kind webhook --url URL
    channel update c --sign-with s
    channel show c
    channel list
    ! channel test c
    alert set r --channel c
    alert update r --digest 5m
    alert show r
    alert list
    alert delete r
    channel delete c
    namespace set n --pending 5
    namespace update n --pending 6
    namespace show n
    namespace list
    namespace set-default --pending 500
    namespace update-default --pending 600
    namespace show-default
    token create t --scope read
    token list
    token whoami
    audit
    token revoke t --leaked --dry-run
    token revoke t
    token operator --secret-file secret
    key generate
    config show
    config check node.toml
    doctor --data unused --listen 127.0.0.1:0
    clock now
    ! clock accept
    ! clock advance --by 1s
    cluster status
    cluster moves
    cluster wait
    cluster verify
    cluster replicas default
    cluster freeze
    cluster unfreeze
    - cluster resume-runs --dry-run
    cluster init
    ! cluster drain nobody
    ! cluster remove nobody
    backup create saved --keep 1
    backup create single
    backup verify single
    backup restore single --data restored
    backup follow --stop
    recover --as-sole-voter --data restored --dry-run
    recover --as-sole-voter --data restored --yes
    bench --api API -n 1 --pending --no-probes
    profile add p API
    profile use p
    profile list
    profile remove p
    setup HOST --directory etc1 --data data1 --backup none
    join etc1/join.json --host HOST --directory etc2 --data data2";

/// The files that [`LINES`] name, besides the secrets.
const FILES: [(&str, &str); 6] = [
    ("node.toml", ""),
    ("days.txt", "2100-01-01"),
    ("crontab", "0 0 1 1 * /bin/true\n"),
    (
        "jobs.toml",
        "origins = ['http://127.0.0.1:9']\nsecret_file = 'worker.secret'\n[jobs.a]\ncommand = ['/bin/true']",
    ),
    (
        "tasks.yaml",
        "tasks: [{id: applied, schedule: {cron: '@yearly'}, callback: {url: 'http://127.0.0.1:9/'}}]",
    ),
    (
        "tasks.ndjson",
        r#"{"v":1,"task":{"id":"imported","schedule":{"cron":"@yearly"},"callback":{"url":"http://127.0.0.1:9/"}},"state":{"life":"pending","revision":1,"created_at":"2027-01-01T00:00:00Z"}}"#,
    ),
];

/// Each command at or below `command` that has no subcommands, with its help.
fn declared(user: &User, command: &str) -> Vec<(String, String)> {
    let (_, help, _) = user.types(&format!("{command} --help"));
    let names = crate::golden::subcommands(&help);
    if names.is_empty() {
        return vec![(command.trim().to_owned(), help)];
    }
    names
        .iter()
        .flat_map(|name| declared(user, &format!("{command} {name}")))
        .collect()
}

/// Runs one of [`LINES`] with `-o json`, and returns how it breaks the rule.
fn fault_of(fixture: &Fixture, line: &str) -> Option<String> {
    let api = format!("http://{}", fixture.user.variables[0].1);
    let host = format!("127.78.{}.1", std::process::id() % 250);
    let arguments = line
        .trim_start_matches(['-', '!'])
        .split_whitespace()
        .map(|word| match word {
            "URL" => TARGET,
            "API" => &api,
            "HOST" => &host,
            word => word,
        });

    let mut program = fixture.user.program();
    program
        .current_dir(fixture.place.path(""))
        .args(arguments)
        .args(["-o", "json"]);
    let (code, output, errors) = told(&program.output().expect("the program is built"));

    let is_json = output
        .lines()
        .all(|line| serde_json::from_str::<Value>(line).is_ok_and(|value| value.is_object()));
    let ends_as_expected = match line.chars().next() {
        Some('!') => code != 0 && !errors.contains("unexpected argument"),
        Some('-') => code == 0,
        _ => code == 0 && !output.is_empty(),
    };
    if is_json && ends_as_expected {
        return None;
    }
    Some(format!("{line}: exits with {code}, and prints: {output} {errors}"))
}

#[tokio::test(flavor = "multi_thread")]
async fn every_command_prints_only_json_and_every_bulk_command_has_a_dry_run() {
    let fixture = Fixture::start().await;
    fixture.create_in_tokyo("broken");
    fixture.fail("broken").await;
    for (name, text) in FILES {
        fs::write(fixture.place.path(name), text).expect("writable");
    }
    fs::write(fixture.place.path("secret"), fixture.ok("key generate")).expect("writable");
    fs::write(fixture.place.path("worker.secret"), fixture.ok("secret worker")).expect("writable");

    let mut faults = Vec::new();
    let lines: BTreeSet<&str> = LINES
        .lines()
        .map(|line| line.trim_start_matches([' ', '-', '!']))
        .collect();
    for (command, help) in declared(&fixture.user, "") {
        let is_used = lines
            .iter()
            .any(|line| format!("{line} ").starts_with(&format!("{command} ")));
        if !is_used && !EXEMPT.contains(&command.as_str()) {
            faults.push(format!("{command}: LINES does not have it"));
        }

        let has_flag = |flag: &str| help.lines().any(|line| line.split_whitespace().next() == Some(flag));
        if BULK_FLAGS.into_iter().any(has_flag) && !has_flag("--dry-run") {
            faults.push(format!("{command}: it has no --dry-run"));
        }
    }
    faults.extend(LINES.lines().filter_map(|line| fault_of(&fixture, line.trim())));

    assert!(faults.is_empty(), "{}", faults.join("\n"));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_dry_run_of_a_bulk_command_changes_nothing() {
    let fixture = Fixture::start().await;
    fixture.create("a", "--label team=x");
    fixture.create("b", "--label team=x --paused");
    let before = fixture.ok("task list -o json");

    for (action, count) in [("pause", 2), ("resume", 1), ("run", 2), ("delete", 2)] {
        let output = fixture.ok(&format!("task {action} --label team=x --dry-run --yes"));
        assert!(
            output.starts_with(&format!("dry run: would {action} {count} task")),
            "{output}"
        );
    }
    assert_eq!(fixture.ok("task list -o json"), before);
}
