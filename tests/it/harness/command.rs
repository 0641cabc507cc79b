//! Runs a command of the program, without the settings of whoever runs the tests.

use std::io::{BufRead, BufReader};
use std::process::{Command, Stdio};

/// An output for a child process, whose lines are shown only if the calling test fails. An inherited one is always shown.
pub fn captured() -> Stdio {
    let (reader, writer) = std::io::pipe().expect("a pipe");

    // The test runner also captures what a test's threads print. This one ends with the process.
    std::thread::spawn(move || {
        for line in BufReader::new(reader).split(b'\n').map_while(Result::ok) {
            println!("{}", String::from_utf8_lossy(&line));
        }
    });
    writer.into()
}

/// The exit code, the output and the errors. `line` is split at blanks.
pub fn xcron(line: &str, variables: &[(&str, &str)]) -> (i32, String, String) {
    let mut command = Command::new(env!("CARGO_BIN_EXE_xcron"));
    let inherited = std::env::vars_os().map(|(name, _)| name);
    for name in inherited.filter(|name| name.to_string_lossy().starts_with("XCRON_")) {
        command.env_remove(name);
    }
    command.envs(variables.iter().copied()).args(line.split_whitespace());
    let output = command.output().expect("the program is built");
    let text = |bytes: Vec<u8>| String::from_utf8(bytes).expect("UTF-8");
    let code = output.status.code().expect("it ended by itself");
    (code, text(output.stdout), text(output.stderr))
}

/// Checks the exit code, and that the command has printed `part` somewhere. Returns the output.
#[track_caller]
pub fn ends(line: &str, wanted: i32, part: &str) -> String {
    let (code, output, errors) = xcron(line, &[]);
    assert!(
        code == wanted && (output.contains(part) || errors.contains(part)),
        "{line}: {code} {output} {errors}"
    );
    output
}

/// Tokens that are limited to the namespace `default`, as a team has them.
pub struct TeamTokens {
    pub read: String,
    pub write: String,
    pub operate: String,
}

impl TeamTokens {
    pub fn new(api: &str) -> Self {
        let create = |scope| {
            ends(
                &format!("token create team-{scope} --scope {scope} --namespace default --api {api}"),
                0,
                "",
            )
            .trim()
            .to_owned()
        };
        let [read, write, operate] = ["read", "write", "operate"].map(create);
        Self { read, write, operate }
    }

    /// The weakest that the manual allows for a command. Empty for what only an operator may do.
    pub fn weakest(&self, line: &str) -> &str {
        match line.split_whitespace().collect::<Vec<_>>()[..] {
            [
                "task" | "flow" | "calendar" | "channel" | "alert",
                "list" | "show" | "explain",
                ..,
            ]
            | ["cron" | "stats" | "forecast", ..] => &self.read,
            ["task" | "runs" | "plan" | "apply", ..] | ["export", "--as", ..] => &self.write,
            ["flow" | "calendar" | "channel" | "alert", ..] => &self.operate,
            _ => "",
        }
    }
}
