//! Parsing of the worker's file.

use super::*;

const HEAD: &str = "origins = [\"http://127.0.0.1:8000/\"]\nsecret = \"whsec_c2VjcmV0\"\n";

fn parse(text: &str) -> anyhow::Result<WorkerConfig> {
    let variable = |name: &str| match name {
        "HOME" => Some("/srv/ann".to_owned()),
        "SHELL" | "XCRON_TOKEN" => Some("of the worker".to_owned()),
        _ => None,
    };
    WorkerConfig::parse(Path::new("/etc/x/jobs.toml"), text, &variable, |_| {
        unreachable!("no test uses TLS")
    })
}

#[test]
fn a_job_has_the_variables_of_the_file_and_few_of_the_worker() {
    let jobs = "[environment]\nA = 'all'\nB = 'all'\n[jobs.a]\nshell = 'x | y'\nenvironment = { B = 'own' }\n";
    let config = parse(&format!("{HEAD}{jobs}")).expect("valid");
    let job = &config.jobs["a"];
    assert_eq!(job.argv, ["/bin/sh", "-c", "x | y"]);
    let variables: Vec<_> = job
        .environment
        .iter()
        .map(|(name, value)| format!("{name}={value}"))
        .collect();
    assert_eq!(variables, ["A=all", "B=own", "HOME=/srv/ann"]);
}

#[test]
fn a_placeholder_of_xcron_is_refused_but_other_braces_are_not() {
    let parse_shell = |shell: &str| parse(&format!("{HEAD}[jobs.a]\nshell = '{shell}'\n"));
    assert!(parse_shell("clear {{due:%F}}").is_err_and(|error| error.to_string().contains("placeholder")));
    assert!(parse_shell("docker ps --format {{.Names}}").is_ok());
}

#[test]
fn a_variable_that_one_job_names_reaches_no_other() {
    let jobs = "[jobs.a]\nshell = 'x'\npass_environment = ['XCRON_TOKEN']\n[jobs.b]\nshell = 'x'\n";
    let config = parse(&format!("{HEAD}{jobs}")).expect("valid");
    assert_eq!(config.jobs["a"].environment["XCRON_TOKEN"], "of the worker");
    assert!(!config.jobs["b"].environment.contains_key("XCRON_TOKEN"));
}

#[test]
fn paths_are_relative_to_the_file_or_to_the_home_directory() {
    let jobs = "[jobs.a]\ncommand = ['x']\n[jobs.b]\ncommand = ['x']\ndirectory = '~/b'\n";
    let config = parse(&format!("{HEAD}{jobs}")).expect("valid");
    assert_eq!(config.state_directory, Path::new("/etc/x/jobs.state"));
    assert_eq!(config.jobs["a"].directory, Path::new("/etc/x"));
    assert_eq!(config.jobs["b"].directory, Path::new("/srv/ann/b"));
}

#[test]
fn a_file_from_windows_has_the_same_jobs() {
    let text = format!("{HEAD}[jobs.a]\nshell = '''\none\ntwo\n'''\nstdin = \"\"\"\nthree\n\"\"\"\n");
    let from_windows = format!("\u{feff}{}", text.replace('\n', "\r\n"));
    let file = tempfile::NamedTempFile::new().expect("writable");
    std::fs::write(&file, from_windows).expect("writable");
    let from_windows = read_text(file.path()).expect("text");
    assert_eq!(
        parse(&from_windows).expect("valid").jobs,
        parse(&text).expect("valid").jobs
    );
}

#[test]
fn an_error_names_the_file_the_line_and_the_field() {
    for (rest, wanted) in [
        ("[jobs.a]\ncomand = ['x']", "line 4: `comand`: unknown field"),
        ("[jobs.a]\ncommand = 'x y'", "line 4: `command`: invalid type"),
        ("[jobs.a]\ncommand = []", "line 4: `jobs.a.command` must not be empty"),
        ("[jobs.a]\nshell = ' '", "line 4: `jobs.a.shell` must not be empty"),
        ("[jobs.a]\nstdin = ''", "line 3: `jobs.a` must have either"),
        ("[jobs.'a b']\nshell = 'x'", "line 3: `jobs.a b` is a name"),
        ("[jobs.a]\nshell = 'x'\ntimeout = 'soon'", "line 5: `timeout`: "),
        (
            "[jobs.a]\nshell = 'x'\ntimeout = '0s'",
            "line 5: `jobs.a.timeout` must be",
        ),
        ("[environment]\n'A-B' = 'x'", "line 4: `environment.A-B` must be a name"),
        (
            "pass_environment = ['AWS_*']",
            "line 3: `pass_environment` must be a name",
        ),
        (
            "pass_environment = ['A']\nenvironment.A = ''",
            "line 3: `pass_environment` names A",
        ),
        (
            "[jobs.a]\nshell = 'x'\nharmless_exit_codes = [256]",
            "line 5: `jobs.a.harmless_exit_codes` must be from 1",
        ),
        ("concurrency = 0", "line 3: `concurrency` must be from 1"),
        ("listen = '8700'", "line 3: `listen`: invalid socket address"),
        (
            "secret_file = 'x'\n[jobs.a]\nshell = 'x'",
            "line 2: `secret` cannot be used",
        ),
    ] {
        let error = parse(&format!("{HEAD}{rest}\n")).expect_err(rest).to_string();
        assert!(error.starts_with(&format!("/etc/x/jobs.toml, {wanted}")), "{error}");
    }
}

#[test]
fn a_worker_needs_origins_a_secret_and_a_job() {
    for (text, wanted) in [
        (
            "origins = ['http://a']\njobs.a.shell = 'x'",
            "WEBHOOK_SECRET is required",
        ),
        ("secret = 'whsec_YQ=='\njobs.a.shell = 'x'", "`origins` is required"),
        ("origins = []\njobs.a.shell = 'x'", "at least one node"),
        ("origins = ['http://a/v1']\njobs.a.shell = 'x'", "only a scheme"),
        ("origins = ['a:8000']\njobs.a.shell = 'x'", "only a scheme"),
        (HEAD, "no jobs"),
    ] {
        let error = parse(text).expect_err(text).to_string();
        assert!(error.contains(wanted), "{error}");
    }
}

#[test]
fn no_error_quotes_the_secret() {
    for line in [
        "secret = whsec_c2VjcmV0",
        "whsec_c2VjcmV0==",
        "listen = ['whsec_c2VjcmV0']",
        "concurrency = 'whsec_c2VjcmV0'",
    ] {
        let error = parse(line).expect_err(line).to_string();
        assert!(error.contains("line 1") && !error.contains("c2VjcmV0"), "{error}");
    }
}
