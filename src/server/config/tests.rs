//! Tests of the settings: priority of the sources, errors, and equal names in file, flags and variables.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use clap::{Args as _, Command, FromArgMatches};

use super::load::{flag, variable};
use super::*;

fn flags(arguments: &[&str]) -> Flags {
    let command = Flags::augment_args(Command::new("xcron").no_binary_name(true));
    let matches = command
        .try_get_matches_from(arguments)
        .expect("the flags are well-formed");
    Flags::from_arg_matches(&matches).expect("the matches are of this command")
}

fn load_file(text: &str, arguments: &[&str]) -> Result<Loaded, LoadError> {
    let dir = tempfile::tempdir().expect("a directory for temporary files");
    let path = dir.path().join("xcron.toml");
    std::fs::write(&path, text).expect("the directory can be written");
    let path = path.to_str().expect("temporary paths are UTF-8");
    flags(&[&["--config", path], arguments].concat()).load()
}

fn refusal(text: &str) -> String {
    load_file(text, &[]).expect_err("must be refused").to_string()
}

#[test]
fn defaults_are_valid_and_loopback() {
    let config = Config::default();
    assert_eq!(config.validate(), Ok(()));
    assert_eq!(config.listen, SocketAddr::from(([127, 0, 0, 1], 8_000)));
    assert_eq!(flags(&[]).load().expect("no file is needed").config, config);
}

#[test]
fn every_key_is_a_flag_and_a_variable_of_the_same_name() {
    let command = Flags::augment_args(Command::new("xcron"));
    let keys: Vec<String> = values::values(&Config::default())
        .into_iter()
        .map(|(key, _)| key)
        .collect();
    let mut settings = 0;
    let visible = command.get_arguments().filter(|argument| !argument.is_hide_set());
    for argument in visible.filter(|argument| argument.get_id() != "config") {
        let key = argument.get_id().as_str();
        assert!(keys.iter().any(|known| known == key), "{key} is no key of the file");
        assert_eq!(argument.get_long().map(|long| format!("--{long}")), Some(flag(key)));
        assert_eq!(
            argument.get_env().and_then(|name| name.to_str()),
            Some(variable(key).as_str())
        );
        let help = argument.get_help().map_or_default(ToString::to_string);
        assert!(help.contains("[default: "), "{key} does not tell its default: {help}");
        settings += 1;
    }
    assert_eq!(settings, keys.len(), "each key has a flag");
}

#[test]
fn the_page_of_settings_is_current() {
    let config = Config::default();
    let defaults: BTreeMap<String, String> = values::values(&config).into_iter().collect();
    let numbers = config.numbers();
    let row = |argument: &clap::Arg| {
        let key = argument.get_id().as_str();
        let number = numbers.iter().find(|number| number.key == key);
        let range = number.map_or_else(String::new, |number| match number.bounded_by {
            Some(other) => format!("{} to `{other}`", number.range.start()),
            None => format!("{} to {}", number.range.start(), number.range.end()),
        });
        let help = argument.get_help().expect("each setting says what it is");
        let default = match key {
            "fire.prepared_bytes" | "store.cache_bytes" => "computed".to_owned(),
            _ => format!("`{}`", defaults[key]),
        };
        format!("| `{key}` | {default} | {range} | {help} |\n")
    };
    let command = Config::augment_args(Command::new("xcron"));
    let rows: String = command.get_arguments().map(row).collect();
    let (head, _) = include_str!("../../../doc/reference/settings.md")
        .split_once("|---|---|---|---|\n")
        .expect("the page has a table");
    let page = format!("{head}|---|---|---|---|\n{rows}");
    xcron_testkit::generated::assert_current("doc/reference/settings.md", &page);
}

#[test]
fn flags_win_over_the_file_and_the_file_over_defaults() {
    let text = "request_timeout_ms = 7000\nheader_timeout_ms = 6000\nallow_remote = true\n[fire]\ntimeout_ms = 4000\n";
    let loaded = load_file(text, &["--header-timeout-ms", "1000"]).expect("valid");
    assert_eq!(loaded.config.request_timeout_ms, 7_000);
    assert_eq!(loaded.config.header_timeout_ms, 1_000);
    assert!(
        loaded.config.allow_remote,
        "a flag that is not given leaves the file's value"
    );
    assert_eq!(
        loaded.config.fire,
        Fire {
            timeout_ms: 4_000,
            ..Fire::default()
        }
    );
    assert_eq!(loaded.sources["header_timeout_ms"], Source::Flag);
    assert_eq!(loaded.sources["fire.timeout_ms"], Source::File);
    assert_eq!(loaded.sources["fire.connect_timeout_ms"], Source::Default);
}

#[test]
fn an_unknown_key_is_refused_with_its_line_and_a_caret() {
    let text = refusal("groups = 32\nlisen = \"127.0.0.1:1\"\n");
    assert!(text.contains("line 2, column 1"), "{text}");
    assert!(text.contains("2 | lisen = \"127.0.0.1:1\"\n  | ^^^^^"), "{text}");
    assert!(
        text.contains("`listen`"),
        "the message offers the names there are: {text}"
    );
    assert!(refusal("[fire]\ntimeout = 5\n").contains("unknown field `timeout`"));
    assert!(
        refusal("rejoin = true\n").contains("unknown field `rejoin`"),
        "a decision of one start is no setting"
    );
}

#[test]
fn a_wrong_value_names_its_key() {
    for (text, key) in [
        ("groups = 33", "groups"),
        ("groups = 0", "groups"),
        ("connections_max = -1", "connections_max"),
        ("connections_max = 0", "connections_max"),
        ("listen = \"localhost\"", "listen"),
        ("data = \"\"", "data"),
        ("header_timeout_ms = 10001", "header_timeout_ms"),
        ("retention_secs = 0", "retention_secs"),
        ("clock_hold_secs = 86401", "clock_hold_secs"),
        ("replace_after_secs = 9", "replace_after_secs"),
        (
            "[fire]\nin_flight_max = 255\nin_flight_per_target_max = 256",
            "fire.in_flight_per_target_max",
        ),
        ("[fire]\nconnect_timeout_ms = 300001", "fire.connect_timeout_ms"),
        ("[fire]\nwindow_ms = 999", "fire.window_ms"),
        ("[fire]\nwindow_tasks_max = 0", "fire.window_tasks_max"),
        ("[retry]\nattempts_max = 0", "retry.attempts_max"),
        ("[retry]\nattempts_max = 1001", "retry.attempts_max"),
        ("[retry]\nfirst_delay_ms = 600001", "retry.first_delay_ms"),
        ("[retry]\ndelay_max_ms = 604800001", "retry.delay_max_ms"),
        ("[retry]\njitter_percent = 101", "retry.jitter_percent"),
        ("[store]\ncache_bytes = 0", "store.cache_bytes"),
        ("[log]\nformat = \"xml\"", "format"),
        ("[log]\nfilter = \"xcron=loud\"", "log.filter"),
        ("[log]\nfilter = \"inof\"", "log.filter"),
        ("[log]\nfilter = \"info,raft\"", "log.filter"),
    ] {
        let message = refusal(text);
        assert!(message.contains(key), "{text}: {message}");
    }
}

#[test]
fn a_bound_that_is_a_setting_is_named() {
    let message = refusal("[fire]\ntimeout_ms = 1000\nconnect_timeout_ms = 3000\n");
    assert!(
        message.contains("fire.connect_timeout_ms = 3000: must be 1 to 1000 (fire.timeout_ms)"),
        "{message}"
    );
}

#[test]
fn an_address_that_others_reach_needs_a_decision() {
    for address in ["0.0.0.0:8000", "[::]:8000", "192.0.2.1:8000", "[::ffff:192.0.2.1]:8000"] {
        let error = flags(&["--listen", address])
            .load()
            .expect_err("must be refused")
            .to_string();
        assert!(
            error.contains("--allow-remote") && error.contains("given as --listen"),
            "{error}"
        );
        assert!(
            flags(&["--listen", address, "--allow-remote"]).load().is_ok(),
            "{address}"
        );
    }
    for address in ["127.0.0.1:0", "127.9.9.9:1", "[::1]:8000", "[::ffff:127.0.0.1]:80"] {
        assert!(flags(&["--listen", address]).load().is_ok(), "{address}");
    }
    let error = load_file(
        "allow_remote = true\n",
        &["--allow-remote=false", "--listen", "0.0.0.0:1"],
    );
    assert!(
        matches!(
            error,
            Err(LoadError::Invalid {
                invalid: InvalidSetting::Remote { .. },
                ..
            })
        ),
        "{error:?}"
    );
}

#[test]
fn the_address_that_peers_are_told_may_be_another() {
    let load = |arguments: &[&str]| flags(arguments).load().map_err(|error| error.to_string());
    let everywhere = "--peer-listen=0.0.0.0:8100";
    assert!(
        load(&[everywhere])
            .expect_err("nobody could call it")
            .contains("--peer-advertise")
    );
    assert!(load(&[everywhere, "--peer-advertise=192.0.2.7:8100"]).is_ok());
    for wrong in ["0.0.0.0:8100", "192.0.2.7:0", "[2001:db8::1]:8100"] {
        let error = load(&[everywhere, &format!("--peer-advertise={wrong}")]).expect_err("refused");
        assert!(
            error.contains(&format!("peer_advertise = {wrong}")) && error.contains("--peer-advertise"),
            "{error}"
        );
    }
    assert!(
        load(&["--peer-advertise=192.0.2.7:8100"]).is_err(),
        "there is nothing to advertise"
    );
}

#[test]
fn the_retry_table_becomes_the_policy() {
    let text = "[retry]\nattempts_max = 9\nfirst_delay_ms = 7\ndelay_max_ms = 70\njitter_percent = 0\n";
    let loaded = load_file(text, &["--retry-first-delay-ms", "8"]).expect("valid");
    let policy = RetryPolicy {
        attempts_max: 9,
        first_delay_ms: 8,
        delay_max_ms: 70,
        jitter_percent: 0,
        ..RetryPolicy::default()
    };
    assert_eq!(loaded.config.retry.stated_policy(), Some(policy));
    assert_eq!(Config::default().retry.stated_policy(), None);
}

#[test]
fn a_retry_setting_keeps_its_effect_even_at_its_default_value() {
    let loaded = load_file("retry.attempts_max = 6", &[]).expect("valid");
    assert_eq!(loaded.config.retry.stated_policy(), Some(RetryPolicy::default()));
}

#[test]
fn what_show_prints_can_be_read_back() {
    let arguments = [
        "--data",
        "a \"dir\"\\\u{7f}料",
        "--groups",
        "64",
        "--fire-timeout-ms",
        "5000",
        "--allow-remote",
    ];
    let loaded = flags(&arguments).load().expect("valid");
    let shown = show(&loaded);
    assert!(shown.contains("groups = 64 # --groups\n"), "{shown}");
    assert!(
        shown.contains("\n[fire]\n") && shown.contains("timeout_ms = 5000 # --fire-timeout-ms\n"),
        "{shown}"
    );
    let again = load_file(&shown, &[]).expect("valid");
    let mut effective = loaded.config;
    effective.divide_memory(|_| true);
    assert_eq!(again.config, effective);
    assert_eq!(again.sources["connections_max"], Source::File);
}

#[test]
fn the_credentials_of_a_proxy_are_never_shown() {
    let loaded = load_file("", &["--fire-proxy", "http://ann:s3cret@proxy:3128"]).expect("a proxy");
    let shown = show(&loaded);
    assert!(shown.contains("proxy = \"http://***@proxy:3128\""), "{shown}");
    let wrong_flag = load_file("", &["--fire-proxy", "socks5://ann:s3cret@proxy"]);
    for text in [
        format!("{loaded:?}"),
        wrong_flag.expect_err("no HTTP proxy").to_string(),
        refusal("[fire]\nproxy = 'ann:s3cret@proxy:3128'"),
        refusal("[fire]\nproxy = http://ann:s3cret@proxy:3128"),
        refusal("[fire]\nproxi = 'http://ann:s3cret@proxy:3128'"),
    ] {
        assert!(text.contains("prox") && !text.contains("s3cret"), "{text}");
    }
    assert!(
        refusal(&shown).contains("*** is a placeholder"),
        "it must not be taken for a user"
    );
}

#[test]
fn the_watchdog_url_is_never_shown() {
    let loaded = load_file("watchdog_url = 'https://monitor.example/s3cret'", &[]).expect("a URL");
    for (text, part) in [
        (show(&loaded), "watchdog_url = \"***\""),
        (format!("{loaded:?}"), "watchdog_url: ***"),
        (refusal(&show(&loaded)), "*** is a placeholder"),
        (refusal("watchdog_url = 'monitor.example/s3cret'"), "must be an http"),
        (refusal("watchdog_url = 'http://a:s3cret@monitor.example'"), "password"),
        (refusal("watchdog_url = https://monitor.example/s3cret"), "line 1"),
        (refusal("wachdog = 'https://monitor.example/s3cret'"), "unknown field"),
    ] {
        assert!(text.contains(part) && !text.contains("s3cret"), "{text}");
    }
}

#[test]
fn a_name_that_could_be_mistaken_for_something_else_is_refused() {
    for name in ["a b", "a:drain", "..", "-x", "0123456789abcdef", &"x".repeat(65)] {
        assert!(refusal(&format!("name = '{name}'")).starts_with("name = "), "{name}");
    }
    assert!(load_file("name = 'db1'", &[]).is_ok());
}

#[test]
fn a_file_that_cannot_be_used_is_named() {
    let error = flags(&["--config", "/nonexistent/xcron.toml"])
        .load()
        .expect_err("there is none")
        .to_string();
    assert!(error.starts_with("cannot read /nonexistent/xcron.toml: "), "{error}");
    let large = "#".repeat(xcron_types::limits::CONFIG_BYTES_MAX + 1);
    assert!(matches!(load_file(&large, &[]), Err(LoadError::TooLarge { .. })));
    assert!(load_file(&large[1..], &[]).is_ok(), "the limit itself is allowed");
}

#[test]
fn a_misspelt_variable_is_noticed() {
    let names = [
        "XCRON_LISEN",
        "XCRON_LISTEN",
        "XCRON_FIRE_TIMEOUT_MS",
        "XCRON_CONFIG",
        "PATH",
    ];
    assert_eq!(Flags::unknown_variables(names.map(str::to_owned)), ["XCRON_LISEN"]);
}

#[test]
fn whoever_lowers_a_setting_need_not_know_what_it_bounds() {
    let lowered = [
        ("--fire-in-flight-max=64", "fire.in_flight_per_target_max"),
        ("--fire-timeout-ms=500", "fire.connect_timeout_ms"),
        ("--request-timeout-ms=900", "header_timeout_ms"),
        ("--retry-delay-max-ms=20", "retry.first_delay_ms"),
    ];
    for (argument, bounded) in lowered {
        let most = argument.split_once('=').map(|(_, most)| most.to_owned());
        let config = flags(&[argument]).load().expect("one setting is enough").config;
        let found = values::values(&config).into_iter().find(|(key, _)| key == bounded);
        assert_eq!(found.map(|(_, value)| value), most, "{bounded}");
    }
    let refused = flags(&["--fire-in-flight-max=64", "--fire-in-flight-per-target-max=65"]).load();
    assert!(refused.is_err(), "what somebody has set is not changed");
}

#[test]
fn every_size_and_duration_takes_a_unit_as_a_flag_and_in_the_file() {
    for Number { key, value, .. } in Config::default().numbers() {
        for (_, unit) in [("_bytes", "B"), ("_ms", "ms"), ("_secs", "s")]
            .iter()
            .filter(|(part, _)| key.contains(part))
        {
            let value = format!("{value}{unit}");
            let loaded = load_file(&format!("{key} = '{value}'"), &[&load::flag(key), &value]);
            let mut expected = Config::default();
            expected.retry.is_stated = key.starts_with("retry.");
            assert_eq!(loaded.expect(key).config, expected);
        }
    }
}

#[test]
fn show_prints_the_sizes_that_follow_from_the_budget() {
    let shown = show(&load_file("memory_bytes = '768MiB'", &[]).expect("valid"));
    assert!(shown.contains("cache_bytes = 33554432 # computed"), "{shown}");
}

#[test]
fn a_number_that_seems_to_lack_its_unit_gets_one_warning() {
    let warnings = |file| load_file(file, &[]).expect("valid").config.warnings().len();
    let files = [
        "memory_bytes = 2048",
        "fire.timeout_ms = 30",
        "memory_bytes = '2GiB'",
        "",
    ];
    assert_eq!(files.map(warnings), [1, 1, 0, 0]);
}

#[test]
fn a_no_break_space_is_named() {
    let file = tempfile::NamedTempFile::new().expect("a file");
    std::fs::write(&file, "groups = 4\nlisten =\u{a0}\"127.0.0.1:8000\"\n").expect("room");

    let error = super::load::check_file(file.path()).expect_err("no TOML");
    assert!(error.to_string().contains("no-break space U+00A0"), "{error}");
}
