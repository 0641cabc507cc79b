//! A stand-in for a node, which gives prepared responses or loses them.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpListener;
use std::sync::mpsc::{Receiver, channel};

use crate::online::{Api, Online};
use crate::profile::Profile;

/// Serves one request for each of `bodies`, where `None` is a lost response. The receiver gets each request's method and path.
pub(crate) fn node(bodies: Vec<Option<&'static str>>) -> (Api, Receiver<String>) {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let profile = Profile {
        api: listener.local_addr().expect("an address").to_string(),
        ..Profile::default()
    };
    let (sender, requests) = channel();

    std::thread::spawn(move || {
        for (body, stream) in bodies.into_iter().zip(listener.incoming()) {
            let mut stream = BufReader::new(stream.expect("a connection"));
            let lines = stream.by_ref().lines().map_while(Result::ok);
            let head: Vec<String> = lines.take_while(|line| !line.is_empty()).collect();
            let length = head
                .iter()
                .find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
            stream.read_exact(&mut vec![0; length.unwrap_or(0)]).expect("a body");
            drop(sender.send(head[0].replace(" HTTP/1.1", "")));

            if let Some(body) = body {
                // The client finds the next page by this header.
                let has_next_page = body.contains("next_page_token");
                let link = if has_next_page {
                    "link: </next>; rel=\"next\"\r\n"
                } else {
                    ""
                };
                let response = format!(
                    "HTTP/1.1 200 OK\r\n{link}connection: close\r\ncontent-length: {}\r\n\r\n{body}",
                    body.len()
                );
                stream.get_mut().write_all(response.as_bytes()).expect("writable");
            }
        }
    });
    (Online::default().connect(profile, None).expect("a valid URL"), requests)
}
