//! The commands that talk to a cluster, as a user types them: what they print, how they end, and which node they ask.

mod advice;
mod fixed_delay;
mod fixture;
mod notes;
mod output_rule;
mod relative_times;
mod stories;
mod tasks;
mod terminal;
mod wording;

use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;
use std::process::{Command, Output};

use tokio::io::AsyncReadExt;
use tokio::net::{TcpListener, TcpStream};

use crate::harness::cluster::Cluster;
use crate::harness::node::Place;

const TARGET: &str = "http://127.0.0.1:9/";

/// A user with a configuration directory, and without settings from the environment of the test.
struct User {
    home: PathBuf,
    variables: Vec<(&'static str, String)>,
}

impl User {
    fn program(&self) -> Command {
        let mut command = Command::new(env!("CARGO_BIN_EXE_xcron"));
        let inherited = std::env::vars_os().map(|(name, _)| name);
        for name in inherited.filter(|name| name.to_string_lossy().starts_with("XCRON_")) {
            command.env_remove(name);
        }
        let variables = self.variables.iter().map(|(name, value)| (name, value));
        command.env("XDG_CONFIG_HOME", &self.home).envs(variables);
        command
    }

    /// The exit code, the output and the errors of a command.
    fn types(&self, line: &str) -> (i32, String, String) {
        self.gives(&line.split_whitespace().collect::<Vec<_>>())
    }

    fn gives(&self, arguments: &[&str]) -> (i32, String, String) {
        told(&self.program().args(arguments).output().expect("the program is built"))
    }
}

fn told(output: &Output) -> (i32, String, String) {
    let text = |bytes: &[u8]| String::from_utf8(bytes.to_vec()).expect("UTF-8");
    let code = output.status.code().expect("it ended by itself");
    (code, text(&output.stdout), text(&output.stderr))
}

mod long {
    mod logs;

    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn commands_have_forms_exit_codes_and_profiles() {
        let place = Place::new();
        let cluster = Cluster::start(3).await;
        let mut user = User {
            home: place.path("home"),
            variables: Vec::new(),
        };
        let address = cluster.apis()[0].to_string();
        profiles(&user, &address);
        forms(&user);
        endings(&user);
        requests(&user);
        stories::all(&cluster, &user).await;
        crontab(&user, &place);
        paused_import(&user, &place);
        assert_eq!(user.types("task delete clearing").1, "deleted clearing\n");
        // The environment goes before the profile in use, and a flag before both.
        user.variables.push(("XCRON_API", "127.0.0.1:1".to_owned()));
        let (code, _, error) = user.types("task list");
        assert!(
            code == 5 && error.contains("next: is a node running there?"),
            "{code} {error}"
        );
        assert_eq!(
            user.types("cluster replicas default --profile here -o id").1,
            "default\n"
        );
        assert_eq!(user.types(&format!("task show clearing --api {address}")).0, 3);
        cluster.terminate().await;
    }
}

/// The production guide sets `XCRON_API` to all nodes, for the SDKs.
#[tokio::test(flavor = "multi_thread")]
async fn a_command_goes_to_the_first_listed_node_that_responds() {
    let place = Place::new();
    let cluster = Cluster::start(1).await;
    let user = User {
        home: place.path("home"),
        variables: vec![("XCRON_API", format!("http://127.0.0.1:1, http://{}", cluster.apis()[0]))],
    };

    let (code, output, error) = user.types(&format!("task create --id a --after 1h --to {TARGET} -o id"));
    assert_eq!((code, output.as_str()), (0, "a\n"), "{error}");
    cluster.terminate().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_write_whose_response_is_lost_is_applied_once_by_the_listed_nodes() {
    let place = Place::new();
    let cluster = Cluster::start(1).await;
    let node = cluster.apis()[0].to_string();
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let failing = listener.local_addr().expect("an address");
    let user = User {
        home: place.path("home"),
        variables: vec![("XCRON_API", format!("http://{failing},http://{node}"))],
    };

    // The first listed address passes one request on, and closes the connection when the response begins.
    let relay = tokio::spawn(async move {
        let (mut command, _) = listener.accept().await.expect("a connection");
        let (mut response, mut request) = TcpStream::connect(node).await.expect("a node").into_split();
        tokio::select! {
            copied = tokio::io::copy(&mut command, &mut request) => panic!("the command gave up: {copied:?}"),
            first_byte = response.read_u8() => first_byte.expect("a response"),
        }
    });
    let (code, created, error) = user.types(&format!("task create --every 1h --to {TARGET} -o id"));
    assert_eq!(code, 0, "{error}");
    relay.await.expect("the relay has seen a response");

    assert_eq!(user.types("task list -o id").1, created);
    cluster.terminate().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_plan_names_all_listed_nodes_as_its_target() {
    let place = Place::new();
    let cluster = Cluster::start(1).await;
    let nodes = format!("http://127.0.0.1:1,http://{}", cluster.apis()[0]);
    let user = User {
        home: place.path("home"),
        variables: vec![("XCRON_API", nodes.clone())],
    };
    let file = place.path("xcron.yaml");
    let tasks = format!("tasks: [{{id: a, schedule: {{every: 1h}}, callback: {{url: '{TARGET}'}}}}]");
    std::fs::write(&file, tasks).expect("a writable directory");

    let (_, _, error) = user.types(&format!("plan -f {}", file.display()));
    assert!(error.contains(&format!(" at {nodes}\n")), "{error}");
    cluster.terminate().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_check_of_the_cluster_skips_a_listed_node_that_is_down() {
    let place = Place::new();
    let cluster = Cluster::start(1).await;
    let user = User {
        home: place.path("home"),
        variables: vec![("XCRON_API", format!("http://127.0.0.1:1,http://{}", cluster.apis()[0]))],
    };

    let (code, _, error) = user.types("cluster wait --timeout 1m");
    assert_eq!(code, 0, "{error}");
    let (_, report, _) = user.types("check");
    assert!(report.contains("nodes=1"), "{report}");

    let (code, report, _) = user.types("check --ready");
    assert!(code == 2 && report.contains("127.0.0.1:1/readyz"), "{code} {report}");
    cluster.terminate().await;
}

#[test]
fn curl_prints_one_request_for_a_list_of_nodes() {
    let place = Place::new();
    let user = User {
        home: place.path("home"),
        variables: vec![("XCRON_API", "http://127.0.0.1:1,http://127.0.0.1:2".to_owned())],
    };

    let (_, output, error) = user.types("task show a --curl");
    assert_eq!(output, "curl -s 'http://127.0.0.1:1/v1/tasks/a'\n", "{error}");
}

#[test]
fn a_command_for_all_namespaces_names_the_variable_that_it_refuses() {
    let place = Place::new();
    let user = User {
        home: place.path("home"),
        variables: vec![("XCRON_NAMESPACE", "shop".to_owned())],
    };

    let backups = place.path("backups");
    let (code, _, error) = user.types(&format!("backup create {} --api 127.0.0.1:1", backups.display()));
    assert!(code == 2 && error.contains("unset XCRON_NAMESPACE"), "{code} {error}");

    let (code, _, error) = user.types("namespace show-default --api 127.0.0.1:1");
    assert!(code == 2 && error.contains("XCRON_NAMESPACE cannot"), "{code} {error}");
}

fn profiles(user: &User, address: &str) {
    assert_eq!(user.types("profile use here").0, 3);
    assert_eq!(user.types(&format!("profile add here {address}")).0, 0);
    assert_eq!(user.types("profile list").1, format!("  here  http://{address}\n"));
    assert_eq!(user.types("profile use here").0, 0);
    assert_eq!(user.types("profile list").1, format!("* here  http://{address}\n"));
    let file = user.home.join("xcron/profiles.json");
    let mode = std::fs::metadata(file)
        .expect("the file of the profiles")
        .permissions()
        .mode();
    assert_eq!(mode & 0o777, 0o600);
}

fn forms(user: &User) {
    assert_eq!(user.types("task list"), (0, "no tasks\n".to_owned(), String::new()));
    let create = [
        "task",
        "create",
        "--id",
        "clearing",
        "--cron",
        "0 1 * * *",
        "--to",
        TARGET,
    ];
    assert_eq!(user.gives(&create), (0, "created clearing\n".to_owned(), String::new()));
    assert_eq!(user.gives(&[&create[..], &["-o", "id"]].concat()).1, "clearing\n");
    for (form, part) in [
        ("table", "0 1 * * * UTC"),
        ("wide", "revision"),
        ("json", "{\"id\":\"clearing\",\"namespace\":\"default\",\"revision\":1,"),
        ("yaml", "- id: clearing\n  namespace: default\n  revision: 1\n"),
        ("id", "clearing\n"),
    ] {
        let (code, shown, _) = user.types(&format!("task list -o {form}"));
        assert!(code == 0 && shown.contains(part), "{form}: {shown}");
    }
    let (_, shown, _) = user.types("task show clearing");
    assert!(shown.contains("\nschedule.cron      0 1 * * *\n"), "{shown}");
    assert!(user.types("cluster status -o json").1.starts_with("{\"cluster\":"));
}

fn endings(user: &User) {
    let taken = ["task", "create", "--id", "clearing", "--after", "1h", "--to", TARGET];
    let bad = ["task", "create", "--cron", "61 * * * *", "--to", TARGET];
    for (arguments, code, next) in [
        (&["task", "show", "nothing"][..], 3, "next: 'xcron task list'"),
        (&["task", "show", "a/b"], 2, "ids contain only letters"),
        (&["cluster", "drain", "zz"], 3, "next: 'xcron cluster status'"),
        (&taken, 4, "choose another --id"),
        (&bad, 2, "next: 'xcron cron next EXPRESSION"),
        (&["task", "update", "clearing"], 2, "nothing to change"),
    ] {
        let (ended, _, error) = user.gives(arguments);
        assert!(ended == code && error.contains(next), "{arguments:?}: {ended} {error}");
    }
}

/// What `--curl` prints does the same as the command.
fn requests(user: &User) {
    let (code, line, _) = user.gives(&["task", "pause", "clearing", "--note", "it's late", "--curl"]);
    assert_eq!(code, 0);
    let is_paused = || user.types("task show clearing").1.contains("it's late");
    assert!(!is_paused(), "nothing was sent");
    let output = Command::new("sh").args(["-c", &line]).output().expect("sh runs");
    assert_eq!(told(&output).1, "{\"id\":\"clearing\",\"revision\":1}");
    assert!(is_paused(), "{line}");
}

/// The lines of a crontab become tasks with the same due times, also if it is imported twice.
fn crontab(user: &User, place: &Place) {
    let path = place.path("crontab");
    std::fs::write(&path, "@reboot /bin/first\n30 2 * * * /bin/backup --all\n").expect("a new file");
    let path = path.to_str().expect("temporary paths are UTF-8");
    let import = [
        "import",
        "--from",
        "crontab",
        path,
        "--to",
        "http://127.0.0.1:9/{id}",
        "--timezone",
        "Europe/Berlin",
    ];
    let (code, told, error) = user.gives(&import);
    assert!(
        code == 1 && error.ends_with("nothing was created\n"),
        "nobody has agreed: {error}"
    );
    assert!(
        told.contains("line 1: @reboot") && told.contains("02:30:00") && !told.contains('!'),
        "{told}"
    );
    for _ in 0..2 {
        let (code, told, error) = user.gives(&[&import[..], &["--yes"]].concat());
        // The line with `@reboot` stays behind.
        assert!(code == 1 && told.contains("tasks imported: 1;"), "{told} {error}");
    }
    let (_, listed, _) = user.types("task list --prefix backup- -o json");
    assert_eq!(listed.lines().count(), 1, "{listed}");
    assert!(listed.contains(r#""body":{"command":"/bin/backup --all"}"#), "{listed}");
}

/// A paused task is imported with its pause or not at all, and a second import changes nothing.
fn paused_import(user: &User, place: &Place) {
    let path = place.path("paused.ndjson");
    let import = |pause: &str| {
        let task = format!(r#"{{"id":"held","schedule":{{"cron":"* * * * * *"}},"callback":{{"url":"{TARGET}"}}}}"#);
        let line = format!(r#"{{"v":1,"task":{task},"state":{{"life":"pending","paused":{pause}}}}}"#);
        std::fs::write(&path, line).expect("the place can be written");
        let (code, _, error) = user.gives(&["import", path.to_str().expect("temporary paths are UTF-8")]);
        (code, error)
    };
    let (code, error) = import(&format!(r#"{{"note":"{}"}}"#, "x".repeat(1_000)));
    assert_eq!((code, user.types("task show held").0), (1, 3), "{error}");

    for _ in 0..2 {
        let (code, error) = import(r#"{"note":"audit"}"#);
        let task: serde_json::Value = serde_json::from_str(&user.types("task show held -o json").1).expect(&error);
        assert!(code == 0 && task["name"].is_null(), "{task}");
        assert!(
            task["paused"]["note"] == "audit" && task["schedule"]["cron"] == "* * * * * *",
            "{task}"
        );
    }
}
