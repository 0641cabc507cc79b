//! Which secret `xcron secret` prints without flags, when `./xcron-data` exists.

use std::process::Command;

use crate::defaults::has_own_network;
use crate::harness::node::{Launch, Node, Place};

const DEFAULT_PORT: u16 = 8_000;

struct Printed {
    secret: String,
    warning: String,
}

fn print_secret(place: &Place, flags: &[&str]) -> Printed {
    let output = Command::new(env!("CARGO_BIN_EXE_xcron"))
        .args(["secret", "shop"])
        .args(flags)
        .current_dir(place.path(""))
        .env_clear()
        .env("HOME", place.path("home"))
        .output()
        .expect("the program is built");
    assert!(output.status.success(), "{output:?}");

    Printed {
        secret: String::from_utf8(output.stdout).expect("UTF-8"),
        warning: String::from_utf8(output.stderr).expect("UTF-8"),
    }
}

fn secret_of(place: &Place, node: &Node) -> String {
    print_secret(place, &["--api", &node.address().to_string()]).secret
}

async fn start(place: &Place, data: &str, port: u16) -> Node {
    let launch = Launch::new(&place.path(data), &place.path(&format!("{data}.log")));
    launch
        .set("groups", 1)
        .listen(([127, 0, 0, 1], port).into())
        .start()
        .await
}

#[tokio::test(flavor = "multi_thread")]
async fn only_an_unconfirmed_secret_has_a_warning() {
    if !has_own_network("defaults::secret::only_an_unconfirmed_secret_has_a_warning") {
        return;
    }
    let place = Place::new();
    let node = start(&place, "xcron-data", DEFAULT_PORT).await;
    let confirmed = print_secret(&place, &[]);
    assert_eq!(confirmed.warning, "");

    node.kill();
    let unconfirmed = print_secret(&place, &[]);
    assert_eq!(unconfirmed.secret, confirmed.secret);
    assert!(unconfirmed.warning.contains("no node at http://127.0.0.1:8000"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_running_node_wins_over_a_stopped_one_unless_that_is_named() {
    if !has_own_network("defaults::secret::a_running_node_wins_over_a_stopped_one_unless_that_is_named") {
        return;
    }
    let place = Place::new();
    let stopped = start(&place, "xcron-data", 0).await;
    let stopped_secret = secret_of(&place, &stopped);
    stopped.kill();
    let running = start(&place, "other", DEFAULT_PORT).await;

    assert_eq!(print_secret(&place, &[]).secret, secret_of(&place, &running));
    assert_eq!(print_secret(&place, &["--data", "xcron-data"]).secret, stopped_secret);
}

#[tokio::test(flavor = "multi_thread")]
async fn of_two_running_nodes_the_directory_wins_with_a_warning() {
    if !has_own_network("defaults::secret::of_two_running_nodes_the_directory_wins_with_a_warning") {
        return;
    }
    let place = Place::new();
    let own = start(&place, "xcron-data", 0).await;
    let _other = start(&place, "other", DEFAULT_PORT).await;

    let printed = print_secret(&place, &[]);
    assert_eq!(printed.secret, secret_of(&place, &own));
    assert!(printed.warning.contains("--api http://127.0.0.1:8000"));
}
