//! The targets that need a node: every JSON body of doc/openapi.json, and the tokens of all lists. The first byte chooses the call.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};

use serde_json::Value;

use super::targets::Target;

const TASK: &str = r#"{"schedule":{"cron":"0 0 1 1 *"},"callback":{"url":"http://[::1]:9/"}}"#;
const LISTS: [&str; 8] = [
    "/v1/tasks?page_size=1&page_token=",
    "/v1/tasks?page_size=1&order=due&page_token=",
    "/v1/tasks?page_size=1&order=created&page_token=",
    "/v1/tasks?page_size=1&id_prefix=t&page_token=",
    "/v1/tasks/t0/fires?page_token=",
    "/v1/fires?page_token=",
    "/v1/export?cursor=",
    "/v1/backup?cursor=",
];

/// Returns the body of a success. Whatever is sent gets an answer, and never one that blames the node.
fn ask(api: SocketAddr, line: &str, body: &[u8]) -> Option<String> {
    let mut stream = TcpStream::connect(api).expect("the node listens");
    // The node blocks every address, so it stores only imported tasks.
    let head = format!(
        "{line} HTTP/1.0\r\nhost: localhost\r\nxcron-import: true\r\ncontent-length: {}\r\n\r\n",
        body.len()
    );
    stream
        .write_all(&[head.as_bytes(), body].concat())
        .expect("the node reads");
    let mut answer = Vec::new();
    stream.read_to_end(&mut answer).expect("the node answers");
    let answer = String::from_utf8_lossy(&answer);
    let class = answer.get(9..10);
    assert!(
        matches!(class, Some("2" | "4")),
        "{line} {}: {answer}",
        body.escape_ascii()
    );
    answer
        .split_once("\r\n\r\n")
        .filter(|_| class == Some("2"))
        .map(|(_, body)| body.to_owned())
}

fn chosen(number: usize, text: &str) -> Vec<u8> {
    [&[u8::try_from(number).expect("few calls")], text.as_bytes()].concat()
}

pub fn all(api: SocketAddr) -> Vec<Target> {
    vec![bodies(api), page_tokens(api)]
}

fn bodies(api: SocketAddr) -> Target {
    let document: Value = serde_json::from_str(include_str!("../../doc/openapi.json")).expect("JSON");
    let (mut lines, mut seeds) = (Vec::new(), Vec::new());
    for (path, calls) in document["paths"].as_object().expect("an object") {
        for (method, call) in calls.as_object().expect("an object") {
            let Some(body) = call.get("requestBody") else { continue };
            let id = format!("t{}", lines.len());
            ask(api, &format!("PUT /v1/tasks/{id}"), TASK.as_bytes()).expect("a task");
            let examples = body["content"]["application/json"]["examples"].as_object();
            let examples = examples
                .into_iter()
                .flatten()
                .map(|(_, example)| example["value"].to_string());
            // No small change makes a host name of this address.
            let examples = examples
                .chain(["{}".to_owned()])
                .map(|text| text.replace("127.0.0.1:9000", "[::1]:9"));
            seeds.extend(examples.map(|text| chosen(lines.len(), &text)));
            lines.push(format!(
                "{} {}",
                method.to_uppercase(),
                path.replace("{id}", &id).replace("{name}", "other")
            ));
        }
    }
    Target::new("bodies", seeds, move |bytes| {
        let (call, body) = bytes.split_first()?;
        ask(api, &lines[usize::from(*call) % lines.len()], body).map(drop)
    })
}

fn page_tokens(api: SocketAddr) -> Target {
    let seed = |(number, list): (usize, &&str)| {
        let page: Value =
            serde_json::from_str(&ask(api, &format!("GET {list}"), &[]).unwrap_or_default()).unwrap_or_default();
        chosen(number, page["next_page_token"].as_str().unwrap_or("0"))
    };
    Target::new("page_tokens", LISTS.iter().enumerate().map(seed), move |bytes| {
        let (list, token) = bytes.split_first()?;
        let token: String = url::form_urlencoded::byte_serialize(token).collect();
        ask(
            api,
            &format!("GET {}{token}", LISTS[usize::from(*list) % LISTS.len()]),
            &[],
        )
        .map(drop)
    })
}
