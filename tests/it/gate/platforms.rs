//! Tests the scripts for other systems and for releases, with shell functions in place of tools such as `uname` and `cargo`.

use std::process::Command;

/// Runs `line` with each named tool replaced by a function. Returns whether it passes, and its output. The output is in
/// lower case, so that the real gate does not count it. A step hides its output, so a function prints to descriptor 3.
fn run_with(tools: &[(&str, &str)], line: &str) -> (bool, String) {
    let mut script = vec!["exec 2>&1 3>&1".to_owned()];
    for (name, body) in tools {
        script.push(format!("{name}() {{ {body}; }}; export -f {name}"));
    }
    script.push(line.to_owned());

    // A failed run leaves its logs behind.
    let logs = tempfile::tempdir().expect("a temporary directory");
    let output = Command::new("bash")
        .args(["-euc", &script.join("\n")])
        .current_dir(env!("CARGO_MANIFEST_DIR"))
        .env_remove("REQUIRE_ALL_CHECKS")
        .env("TMPDIR", logs.path())
        .output()
        .expect("bash runs");
    (
        output.status.success(),
        String::from_utf8_lossy(&output.stdout).to_lowercase(),
    )
}

#[test]
fn on_macos_the_gate_names_what_it_leaves_out() {
    let (passes, output) = run_with(
        &[("uname", "echo Darwin"), ("cargo", "echo \"$@\" >&3")],
        "scripts/test.sh",
    );

    assert!(passes, "{output}");
    for part in [
        "--exclude xcron-sim",
        "--skip=worker::",
        "not run: on macos, the simulation",
        "not run: on macos, tests of the worker",
    ] {
        assert!(output.contains(part), "{part}: {output}");
    }
}

#[test]
fn a_failed_part_fails_the_full_run_and_later_parts_still_run() {
    let (passes, output) = run_with(
        &[("cargo", "[ $part != seeds ]"), ("python3", "true")],
        "scripts/full.sh seeds drills",
    );

    assert!(!passes, "{output}");
    assert!(output.contains("\nfailed  seeds ("), "{output}");
    assert!(output.contains("\npassed  drills ("), "{output}");
}

#[test]
fn only_the_named_parts_of_the_gate_run_and_each_has_a_closing_line() {
    let (passes, output) = run_with(
        &[("cargo", "[[ $* != *'--profile recovery'* ]]"), ("nice", "true")],
        "scripts/check.sh recovery releases",
    );

    let (_, closing) = output.split_once("== parts\n").expect(&output);
    let lines: Vec<&str> = closing.lines().collect();
    assert!(!passes, "{output}");
    assert!(lines[0].starts_with("failed  recovery "), "{output}");
    assert!(lines[1].starts_with("passed  releases "), "{output}");
    assert_eq!(lines[2], "failed: recovery");
}

#[test]
fn a_released_program_must_load_on_an_old_distribution() {
    for (header, is_accepted) in [
        ("0x1 0x00 02 GLIBC_2.9", true),
        ("0x1 0x00 02 GLIBC_2.28", true),
        ("0x1 0x00 02 GLIBC_2.29", false),
        ("RPATH /build/lib", false),
    ] {
        let objdump = format!("echo '  {header}'; echo '  0x1 0x00 03 GLIBC_2.3.4'");
        let (passes, output) = run_with(
            &[("objdump", &objdump)],
            "source scripts/glibc.sh; check_old_glibc xcron",
        );
        assert_eq!(passes, is_accepted, "{header}: {output}");
    }
}
