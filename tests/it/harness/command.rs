//! Runs a command of the program, without the settings of whoever runs the tests.

use std::process::Command;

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
