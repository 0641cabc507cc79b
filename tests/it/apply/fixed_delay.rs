//! A fixed delay in a file.

use super::Setup;

fn file(schedule: &str) -> String {
    format!("tasks: [{{id: poll, schedule: {{{schedule}}}, callback: {{url: 'http://127.0.0.1:9/'}}}}]")
}

#[test]
fn an_exported_fixed_delay_is_no_change() {
    let setup = Setup::new();
    let delayed = file("every: 5s, fixed_delay: true");
    setup.ends("apply --yes", &delayed, 0, "a fixed delay counts from the end");

    let exported = setup.types("export --as yaml", 0, "fixed_delay: true");
    setup.ends("plan --exit-code", &delayed, 0, "");
    setup.ends("plan --exit-code", &exported, 0, "");
}

#[test]
fn a_file_without_the_fixed_delay_removes_it() {
    let setup = Setup::new();
    for schedule in ["every: 5s", "every: 5s, fixed_delay: false"] {
        setup.ends("apply --yes", &file("every: 5s, fixed_delay: true"), 0, "");

        setup.ends(
            "apply --yes",
            &file(schedule),
            0,
            "schedule.fixed_delay: true -> (none)",
        );
        setup.types("task list", 0, "every 5s");
        setup.ends("plan --exit-code", &file(schedule), 0, "");
    }
}
