//! The program for libFuzzer. `FUZZ_TARGET` chooses one of `targets.rs`, so that the product is linked once. Run by scripts/fuzz.sh.

#![no_main]

mod api;
mod targets;

use std::sync::OnceLock;
use std::time::Duration;

const API: &str = "127.0.0.1:8000";

static TARGET: OnceLock<targets::Target> = OnceLock::new();

libfuzzer_sys::fuzz_target!(init: start(), |bytes: &[u8]| {
    (TARGET.get().expect("it is chosen").run)(bytes);
});

fn start() {
    let variable = |name| std::env::var(name).expect("scripts/fuzz.sh sets it");
    let name = variable("FUZZ_TARGET");
    let find = |all: Vec<targets::Target>| all.into_iter().find(|target| target.name == name);
    let target = find(targets::all()).or_else(|| {
        serve();
        find(api::all(API.parse().expect("an address")))
    });
    let target = TARGET.get_or_init(|| target.expect("FUZZ_TARGET names a target"));
    for (number, seed) in target.seeds.iter().enumerate() {
        std::fs::write(format!("{}/seed-{number}", variable("FUZZ_CORPUS")), seed).expect("writable");
    }
}

/// Runs a node in this process, so that its coverage is seen, and its panics end the run.
fn serve() {
    let hook = std::panic::take_hook();
    let arguments = "xcron serve --groups 2 --log-filter error --fire-deny-targets 0.0.0.0/0,::/0 --data";
    let data = std::env::temp_dir().join("data").into();
    std::thread::spawn(move || xcron_cli::run(arguments.split(' ').map(Into::into).chain([data])));
    std::thread::sleep(Duration::from_secs(5));
    std::panic::set_hook(hook);
}
