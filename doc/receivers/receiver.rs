//! Receives callbacks of xcron: `rustc --edition 2024 receiver.rs && ./receiver 9000`
//!
//! Drops repeats and requests of replaced nodes, and answers before it works. It remembers in memory: receiver.py shows the same
//! with a database, which outlives a restart. With a secret of `xcron secret` in WEBHOOK_SECRET it refuses what xcron has not
//! signed. HTTP, JSON, SHA-256 and base64 are the least that serves xcron: use the libraries that you know.

use std::collections::{HashMap, VecDeque};
use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::mpsc::{SyncSender, sync_channel};
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

const REMEMBERED_MAX: usize = 100_000;
/// More than xcron sends: 4 MiB of body in a batch.
const REQUEST_BYTES_MAX: u64 = 5 << 20;

/// Forgets its oldest keys.
#[derive(Default)]
struct Memory {
    values: HashMap<String, u64>,
    order: VecDeque<String>,
}

impl Memory {
    fn put(&mut self, key: &str, value: u64) {
        if self.values.insert(key.to_owned(), value).is_none() {
            self.order.push_back(key.to_owned());
        }
        if self.order.len() > REMEMBERED_MAX {
            self.order.pop_front().map(|oldest| self.values.remove(&oldest));
        }
    }
}

/// FIPS 180-4. The constants are the first 32 bits of the fractions of the cube and the square roots of the first primes.
fn sha256(message: &[u8]) -> [u8; 32] {
    let primes: Vec<u32> = (2..312_u32).filter(|n| (2..*n).all(|d| n % d != 0)).collect();
    let fraction = |root: f64| ((root - root.floor()) * 4_294_967_296.0) as u32;
    let constants: Vec<u32> = primes.iter().map(|prime| fraction(f64::from(*prime).cbrt())).collect();
    let mut hash: Vec<u32> = primes[..8].iter().map(|prime| fraction(f64::from(*prime).sqrt())).collect();
    let mut padded = message.to_vec();
    padded.push(0x80);
    while padded.len() % 64 != 56 {
        padded.push(0);
    }
    padded.extend((message.len() as u64 * 8).to_be_bytes());
    for block in padded.chunks(64) {
        let mut words: Vec<u32> = block.chunks(4).map(|word| u32::from_be_bytes(word.try_into().expect("four bytes"))).collect();
        for at in 16..64 {
            let (early, late) = (words[at - 15], words[at - 2]);
            let early = early.rotate_right(7) ^ early.rotate_right(18) ^ (early >> 3);
            let late = late.rotate_right(17) ^ late.rotate_right(19) ^ (late >> 10);
            words.push(words[at - 16].wrapping_add(early).wrapping_add(words[at - 7]).wrapping_add(late));
        }
        let mut state = hash.clone();
        for (word, constant) in words.iter().zip(&constants) {
            let [a, b, c, d, e, f, g, h] = state[..] else { unreachable!("eight words") };
            let mixed = e.rotate_right(6) ^ e.rotate_right(11) ^ e.rotate_right(25);
            let first = h.wrapping_add(mixed).wrapping_add((e & f) ^ (!e & g)).wrapping_add(*constant).wrapping_add(*word);
            let mixed = a.rotate_right(2) ^ a.rotate_right(13) ^ a.rotate_right(22);
            let second = mixed.wrapping_add((a & b) ^ (a & c) ^ (b & c));
            state = vec![first.wrapping_add(second), a, b, c, d.wrapping_add(first), e, f, g];
        }
        hash = hash.iter().zip(state).map(|(old, new)| old.wrapping_add(new)).collect();
    }
    hash.iter().flat_map(|word| word.to_be_bytes()).collect::<Vec<u8>>().try_into().expect("eight words")
}

/// RFC 2104, for keys of up to 64 bytes.
fn hmac(key: &[u8], message: &[u8]) -> [u8; 32] {
    let padded = |pad: u8| (0..64).map(|at| key.get(at).unwrap_or(&0) ^ pad).collect::<Vec<u8>>();
    sha256(&[padded(0x5c), sha256(&[&padded(0x36), message].concat()).to_vec()].concat())
}

/// `None`: it is not base64.
fn decoded(text: &str) -> Option<Vec<u8>> {
    const DIGITS: &str = "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/";
    let (mut bytes, mut bits, mut count) = (Vec::new(), 0_u32, 0);
    for character in text.trim_end_matches('=').chars() {
        bits = bits << 6 | DIGITS.find(character)? as u32;
        count += 6;
        if count >= 8 {
            count -= 8;
            bytes.push((bits >> count) as u8);
        }
    }
    Some(bytes)
}

/// The elements of a JSON array, or the names and values of an object in turn. It checks nothing: use your usual JSON library.
fn split(json: &str) -> Vec<&str> {
    let (mut parts, mut start, mut depth, mut is_in_string) = (Vec::new(), 0, 0, false);
    let mut bytes = json.bytes().enumerate();
    while let Some((at, byte)) = bytes.next() {
        match byte {
            b'"' => is_in_string = !is_in_string,
            b'\\' => _ = bytes.next(),
            _ if is_in_string => {}
            b'[' | b'{' if depth == 0 => (start, depth) = (at + 1, 1),
            b',' | b':' | b']' | b'}' if depth == 1 => {
                parts.push(json[start..at].trim());
                start = at + 1;
            }
            b'[' | b'{' => depth += 1,
            b']' | b'}' => depth -= 1,
            _ => {}
        }
    }
    parts
}

/// Not if somebody sends an old request again: its time is signed too.
fn is_signed(headers: &HashMap<String, String>, body: &str) -> bool {
    // Two while the secret is changed, with a blank between them.
    let secrets = std::env::var("WEBHOOK_SECRET").unwrap_or_default();
    let header = |name| headers.get(name).map_or("", String::as_str);
    let timestamp = header("webhook-timestamp");
    let now = SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |age| age.as_secs());
    let is_new = timestamp.parse().is_ok_and(|sent| now.abs_diff(sent) < 300);
    let told = format!("{}.{timestamp}.{body}", header("webhook-id"));
    let given: Vec<_> = header("webhook-signature").split(' ').filter_map(|text| decoded(text.strip_prefix("v1,")?)).collect();
    let is_right = |secret: &str| {
        let secret = decoded(secret.trim_start_matches("whsec_")).expect("WEBHOOK_SECRET is not one of `xcron secret`");
        let right = hmac(&secret, told.as_bytes());
        // Looks at all bytes, so that the time tells nothing.
        let differs = |given: &[u8]| given.iter().zip(right).fold(0, |all, (a, b)| all | a ^ b);
        given.iter().any(|given| given.len() == right.len() && differs(given) == 0)
    };
    secrets.is_empty() || is_new && secrets.split(' ').any(is_right)
}

/// The origins of a long job, each with the path of its report URL. Empty for a plain callback.
fn report_urls(headers: &HashMap<String, String>) -> Vec<(String, String)> {
    let header = |name| headers.get(name).map_or("", String::as_str);
    let Some(start) = header("xcron-report-url").find("/v1/reports/") else { return Vec::new() };
    let origins = header("xcron-report-origins").split(',');
    origins.map(|origin| (origin.trim().to_owned(), header("xcron-report-url")[start..].to_owned())).collect()
}

/// Tries each origin, without TLS. `true` if xcron wants the job to stop.
fn report(urls: &[(String, String)], json: &str, rounds: usize) -> bool {
    let post = |(origin, path): &(String, String)| {
        let (host, length) = (origin.trim_start_matches("http://"), json.len());
        let mut stream = TcpStream::connect(host)?;
        stream.set_read_timeout(Some(Duration::from_secs(5)))?;
        let head = format!("host: {host}\r\ncontent-type: application/json\r\ncontent-length: {length}\r\nconnection: close");
        stream.write_all(format!("POST {path} HTTP/1.1\r\n{head}\r\n\r\n{json}").as_bytes())?;
        io::read_to_string(stream)
    };
    for url in urls.iter().cycle().take(rounds * urls.len()) {
        match post(url) {
            Ok(response) if response.starts_with("HTTP/1.1 200") => return response.contains(r#""cancel":true"#),
            failure => eprintln!("report failed: {failure:?}"),
        }
        thread::sleep(Duration::from_secs(1));
    }
    false
}

/// Reports nothing for a plain callback, which has no report URLs.
fn run(receiver: &Mutex<Receiver>, (fire, task, body): (String, String, String)) {
    let lock = || receiver.lock().expect("no thread panics");
    let urls = lock().running.get(&fire).cloned().unwrap_or_default();
    // A heartbeat. Send one between the steps of real work.
    let is_cancelled = report(&urls, r#"{"status":"running","progress":0}"#, 1);
    let has_succeeded = !is_cancelled && writeln!(io::stdout(), "working on {task} {body}").is_ok();
    let urls = {
        let mut receiver = lock();
        // A retry runs a failed job again.
        receiver.handled.put(&fire, has_succeeded.into());
        receiver.running.remove(&fire).unwrap_or_default()
    };
    let result = if has_succeeded { r#"{"status":"succeeded","output":"done"}"# } else { r#"{"status":"failed"}"# };
    report(&urls, result, 20);
}

struct Receiver {
    /// By `webhook-id`.
    handled: Memory,
    /// The highest generation of each task.
    newest: Memory,
    /// The report URLs of each running long job, by `webhook-id`.
    running: HashMap<String, Vec<(String, String)>>,
    jobs: SyncSender<(String, String, String)>,
}

impl Receiver {
    /// Lists the runs that it refuses: xcron sends only those again. `None`: it is not a batch.
    fn take_batch(&mut self, namespace: &str, body: &str) -> Option<String> {
        let (runs, mut failed) = (split(body), Vec::new());
        for run in &runs {
            // Names and ids have no escapes.
            let run: HashMap<_, _> = split(run).chunks_exact(2).map(|pair| (pair[0].trim_matches('"'), pair[1])).collect();
            let (fire, task) = (run.get("id")?.trim_matches('"'), run.get("task")?.trim_matches('"'));
            let (generation, body) = (run.get("generation")?.parse().ok()?, run.get("body")?.to_string());
            if self.take(fire, &format!("{namespace}/{task}"), generation, body, Vec::new()).0 != 200 {
                failed.push(run["id"]);
            }
        }
        (!runs.is_empty()).then(|| format!(r#"{{"failed":[{}]}}"#, failed.join(",")))
    }

    fn take_one(&mut self, headers: &HashMap<String, String>, body: String) -> (u16, &'static str) {
        let header = |name| headers.get(name).map_or("", String::as_str);
        let fire = header("webhook-id");
        // Two namespaces may have a task of the same name.
        let task = &format!("{}/{}", header("xcron-namespace"), header("xcron-task-id"));
        let Ok(generation) = header("xcron-generation").parse() else {
            return (400, "not a callback of xcron");
        };
        self.take(fire, task, generation, body, report_urls(headers))
    }

    fn take(&mut self, fire: &str, task: &str, generation: u64, body: String, urls: Vec<(String, String)>) -> (u16, &'static str) {
        if self.newest.values.get(task).is_some_and(|newest| generation < *newest) {
            return (409, "outdated");
        }
        if let Some(known) = self.running.get_mut(fire) {
            *known = urls;
            return (202, "repeated");
        }
        if self.handled.values.get(fire) == Some(&1) {
            return (200, "repeated");
        }
        if self.jobs.try_send((fire.to_owned(), task.to_owned(), body)).is_err() {
            return (503, "busy"); // xcron sends it again
        }
        self.newest.put(task, generation);
        self.handled.put(fire, 1);
        if urls.is_empty() {
            return (200, "accepted");
        }
        self.running.insert(fire.to_owned(), urls);
        (202, "accepted")
    }
}

fn answer(stream: &TcpStream, receiver: &Mutex<Receiver>) -> io::Result<()> {
    let mut reader = BufReader::new(stream.take(REQUEST_BYTES_MAX));
    if reader.fill_buf()?.is_empty() {
        return Ok(()); // xcron connects ahead of time, and may then have nothing to send
    }
    let mut headers = HashMap::new();
    loop {
        let mut line = String::new();
        if reader.read_line(&mut line)? <= 2 {
            break;
        }
        if let Some((name, value)) = line.split_once(':') {
            headers.insert(name.to_lowercase(), value.trim().to_owned());
        }
    }
    let length = headers.get("content-length").and_then(|length| length.parse().ok());
    let mut body = String::new();
    reader.take(length.unwrap_or(0)).read_to_string(&mut body)?;
    let lock = || receiver.lock().expect("no thread panics");
    let failed;
    let (status, text) = if !is_signed(&headers, &body) {
        (401, "unsigned")
    } else if headers.contains_key("xcron-batch") {
        failed = lock().take_batch(headers.get("xcron-namespace").map_or("", String::as_str), &body);
        failed.as_deref().map_or((400, "not a batch of xcron"), |json| (200, json))
    } else {
        lock().take_one(&headers, body)
    };
    let length = text.len();
    let mut stream = stream;
    write!(stream, "HTTP/1.1 {status} x\r\ncontent-length: {length}\r\nconnection: close\r\n\r\n{text}")
}

fn main() -> io::Result<()> {
    let port = std::env::args().nth(1).unwrap_or_default();
    let listener = TcpListener::bind(format!("127.0.0.1:{port}"))?;
    let (jobs, waiting) = sync_channel(1_000);
    let (handled, newest) = (Memory::default(), Memory::default());
    let receiver = Arc::new(Mutex::new(Receiver { handled, newest, running: HashMap::new(), jobs }));
    let shared = receiver.clone();
    thread::spawn(move || waiting.iter().for_each(|job| run(&shared, job)));
    println!("listening on http://{}/", listener.local_addr()?);
    for stream in listener.incoming() {
        let (stream, receiver) = (stream?, receiver.clone());
        thread::spawn(move || answer(&stream, &receiver));
    }
    Ok(())
}
