//! Asks name servers for the addresses of one name. IPv4 and IPv6 are asked for at the same time, over one socket, and repeated
//! until there is an answer.
//!
//! Owns the exchange with the servers, and when the next one is asked. `names.rs` limits the time. `system.rs` chooses
//! the names to try.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::pin::Pin;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use hickory_proto::op::{Message, MessageType, Query, ResponseCode};
use hickory_proto::rr::{Name, RData, RecordType};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpStream, UdpSocket};
use tokio::time::{Sleep, sleep, timeout};

use crate::deliver::names::system::conf::Conf;
use crate::deliver::names::system::of_io;
use crate::deliver::names::{Found, LookupError};
use xcron_types::limits::{
    LOOKUP_HEAD_START_MS, LOOKUP_REPEAT_MS_MAX, LOOKUP_REPEAT_MS_MIN, LOOKUP_TCP_MS, OTHER_KIND_MS,
};

/// Most aliases (CNAME) that are followed with a further question.
const ALIASES_MAX: usize = 8;
/// Larger than any answer over UDP without EDNS.
const PACKET_BYTES_MAX: usize = 4_096;

/// Name servers, in the order in which they are asked. The order matters: often only the first knows the names of the company.
#[derive(Debug)]
pub(super) struct Servers {
    addresses: Vec<SocketAddr>,
    /// The server that has answered last. Those before it are probably down, and get only a short head start.
    answering: AtomicUsize,
    is_ipv4_only: bool,
    is_tcp_only: bool,
}

impl Servers {
    /// At least one address. One socket must reach all servers: if some of them have IPv6 addresses, IPv4 addresses are mapped to
    /// IPv6.
    pub(super) fn new(mut addresses: Vec<SocketAddr>, conf: &Conf) -> Self {
        let is_usable = || std::net::UdpSocket::bind((Ipv6Addr::UNSPECIFIED, 0)).is_ok();
        if addresses.iter().any(SocketAddr::is_ipv6) {
            if is_usable() {
                for address in &mut addresses {
                    if let IpAddr::V4(ip) = address.ip() {
                        address.set_ip(ip.to_ipv6_mapped().into());
                    }
                }
            } else if addresses.iter().any(SocketAddr::is_ipv4) {
                addresses.retain(SocketAddr::is_ipv4);
            }
        }
        Self {
            addresses,
            answering: AtomicUsize::new(0),
            is_ipv4_only: conf.is_ipv4_only,
            is_tcp_only: conf.is_tcp_only,
        }
    }

    /// The addresses of a full name. Does not end without an answer.
    pub(super) async fn find(&self, name: &Name) -> Result<Found, LookupError> {
        let mut questions = [RecordType::A, RecordType::AAAA].map(|kind| Question::new(name.clone(), kind));
        if self.is_ipv4_only {
            questions[1].end = Some(Err(LookupError::NoAddress));
        }
        if self.is_tcp_only {
            for question in &mut questions {
                self.ask_over_tcp(question).await;
            }
            return found(questions);
        }
        let mut exchange = Exchange::new(self, questions).await?;
        exchange.send().await?;
        let has_some = |questions: &[Question; 2]| questions.iter().any(Question::has_addresses);
        let has_all = |questions: &[Question; 2]| !questions.iter().any(Question::is_open);
        exchange
            .until(|questions| has_some(questions) || has_all(questions))
            .await?;
        // Some servers never answer for a kind of address that they do not support.
        let grace = Duration::from_millis(OTHER_KIND_MS);
        let _ = timeout(grace, exchange.until(has_all)).await;
        found(exchange.questions)
    }

    /// Asks one server after the other, until the question is answered or all have failed.
    async fn ask_over_tcp(&self, question: &mut Question) {
        let (mut server, servers) = (0, self.addresses.len());
        while question.is_open() {
            let time = Duration::from_millis(LOOKUP_TCP_MS);
            let then = match timeout(time, question.over_tcp(self.addresses[server])).await {
                Ok(Ok(answer)) if question.is_of(&answer) => question.take(&answer, server, servers),
                Ok(Ok(_)) => question.fail(
                    LookupError::Failed("the response does not match the query".into()),
                    server,
                    servers,
                ),
                Ok(Err(error)) => question.fail(of_io(&error), server, servers),
                Err(_) => Then::AskNext,
            };
            if then != Then::AskAgain {
                server = (server + 1) % servers;
            }
        }
    }

    fn position(&self, sender: SocketAddr) -> Option<usize> {
        let is_sender = |address: &SocketAddr| address.ip() == sender.ip() && address.port() == sender.port();
        self.addresses.iter().position(is_sender)
    }
}

/// The exchange about one name.
struct Exchange<'a> {
    servers: &'a Servers,
    socket: UdpSocket,
    packet: Vec<u8>,
    /// In the order in which the addresses are to be tried.
    questions: [Question; 2],
    /// Modulo the number of servers, the one that is being asked.
    turn: usize,
    /// The servers before this one get only a head start.
    answering: usize,
    /// When the questions are repeated, and the delay until the time after that.
    next: Pin<Box<Sleep>>,
    pause: Duration,
    /// Whether they go to the next server then.
    moves_on: bool,
}

/// What follows an answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Then {
    Wait,
    /// The question is for an alias now.
    AskAgain,
    /// The server has failed.
    AskNext,
}

impl<'a> Exchange<'a> {
    async fn new(servers: &'a Servers, questions: [Question; 2]) -> Result<Self, LookupError> {
        let is_sixth = servers.addresses.iter().any(SocketAddr::is_ipv6);
        let any = if is_sixth {
            IpAddr::from(Ipv6Addr::UNSPECIFIED)
        } else {
            Ipv4Addr::UNSPECIFIED.into()
        };
        // The system chooses a random port. Together with the random id of the question, this prevents forged answers.
        let socket = UdpSocket::bind((any, 0)).await.map_err(|error| of_io(&error))?;
        Ok(Self {
            servers,
            socket,
            packet: vec![0; PACKET_BYTES_MAX],
            questions,
            turn: 0,
            answering: servers.answering.load(Ordering::Relaxed),
            moves_on: false,
            next: Box::pin(sleep(Duration::ZERO)),
            pause: Duration::from_millis(LOOKUP_REPEAT_MS_MIN),
        })
    }

    /// Continues until the answers are enough. It may be dropped at any moment and called again.
    async fn until(&mut self, is_enough: impl Fn(&[Question; 2]) -> bool) -> Result<(), LookupError> {
        while !is_enough(&self.questions) {
            tokio::select! {
                () = &mut self.next => {
                    self.turn += usize::from(self.moves_on);
                    self.send().await?;
                }
                received = self.socket.recv_from(&mut self.packet) => {
                    let (length, sender) = received.map_err(|error| of_io(&error))?;
                    let then = self.receive(length, sender).await;
                    if then != Then::Wait {
                        self.turn += usize::from(then == Then::AskNext);
                        self.send().await?;
                    }
                }
            }
        }
        Ok(())
    }

    /// Sends the open questions to the current server, or the next that can be reached. Late answers to earlier questions still
    /// count.
    async fn send(&mut self) -> Result<(), LookupError> {
        let mut sent = Ok(());
        for _ in &self.servers.addresses {
            sent = self.send_to(self.servers.addresses[self.server()]).await;
            if sent.is_ok() {
                break;
            }
            self.turn += 1;
        }
        if self.turn < self.answering {
            self.next = Box::pin(sleep(Duration::from_millis(LOOKUP_HEAD_START_MS)));
            self.moves_on = true;
        } else {
            self.next = Box::pin(sleep(self.pause));
            // The first repetition goes to the same server, so that one lost packet does not let another one decide.
            self.moves_on = self.pause > Duration::from_millis(LOOKUP_REPEAT_MS_MIN);
            self.pause = (self.pause * 2).min(Duration::from_millis(LOOKUP_REPEAT_MS_MAX));
        }
        sent.map_err(|error| of_io(&error))
    }

    fn server(&self) -> usize {
        self.turn % self.servers.addresses.len()
    }

    async fn send_to(&self, server: SocketAddr) -> io::Result<()> {
        for question in self.questions.iter().filter(|question| question.is_open()) {
            self.socket.send_to(&question.bytes()?, server).await?;
        }
        Ok(())
    }

    /// Processes a received packet. Drops it if it answers none of the questions.
    async fn receive(&mut self, length: usize, sender: SocketAddr) -> Then {
        let current = self.server();
        let Some(server) = self.servers.position(sender) else {
            return Then::Wait;
        };
        let Ok(mut answer) = Message::from_vec(&self.packet[..length]) else {
            return Then::Wait;
        };
        let Some(question) = self.questions.iter_mut().find(|question| question.is_of(&answer)) else {
            return Then::Wait;
        };
        // A callback needs one address: if the truncated answer has some, they are enough.
        if answer.metadata.truncation && read(&answer).addresses.is_empty() {
            let time = Duration::from_millis(LOOKUP_REPEAT_MS_MAX);
            match timeout(time, question.over_tcp(sender)).await {
                Ok(Ok(whole)) if question.is_of(&whole) => answer = whole,
                // The question is repeated later.
                _ => return Then::Wait,
            }
        }
        if is_conclusive(&answer) {
            self.servers.answering.store(server, Ordering::Relaxed);
        }
        match question.take(&answer, server, self.servers.addresses.len()) {
            // The next server was asked already.
            Then::AskNext if server != current => Then::Wait,
            then => then,
        }
    }
}

/// The question for one kind of address.
struct Question {
    message: Message,
    /// Servers that reported an error.
    failed: Vec<usize>,
    /// Number of aliases that were followed, and the shortest time to live of all of them, in seconds.
    aliases: usize,
    ttl: u32,
    end: Option<Result<Vec<IpAddr>, LookupError>>,
}

impl Question {
    fn new(name: Name, kind: RecordType) -> Self {
        Self {
            message: message(name, kind),
            failed: Vec::new(),
            aliases: 0,
            ttl: u32::MAX,
            end: None,
        }
    }

    fn is_open(&self) -> bool {
        self.end.is_none()
    }

    fn has_addresses(&self) -> bool {
        matches!(self.end, Some(Ok(_)))
    }

    fn bytes(&self) -> io::Result<Vec<u8>> {
        self.message.to_vec().map_err(io::Error::other)
    }

    fn is_of(&self, answer: &Message) -> bool {
        self.is_open()
            && answer.metadata.message_type == MessageType::Response
            && answer.metadata.id == self.message.metadata.id
            && answer.queries == self.message.queries
    }

    async fn over_tcp(&self, server: SocketAddr) -> io::Result<Message> {
        let question = self.bytes()?;
        let length = u16::try_from(question.len()).map_err(io::Error::other)?;
        let mut stream = TcpStream::connect(server).await?;
        stream
            .write_all(&[&length.to_be_bytes()[..], &question].concat())
            .await?;
        let mut answer = vec![0; stream.read_u16().await?.into()];
        stream.read_exact(&mut answer).await?;
        Message::from_vec(&answer).map_err(io::Error::other)
    }

    /// Notes the error of one of so many servers. The error of the last one ends the question.
    fn fail(&mut self, error: LookupError, server: usize, servers: usize) -> Then {
        if self.failed.contains(&server) {
            return Then::Wait;
        }
        self.failed.push(server);
        if self.failed.len() < servers {
            return Then::AskNext;
        }
        self.end = Some(Err(error));
        Then::Wait
    }

    fn take(&mut self, answer: &Message, server: usize, servers: usize) -> Then {
        match answer.metadata.response_code {
            _ if is_conclusive(answer) => {}
            code @ ResponseCode::ServFail => return self.fail(LookupError::Failed(code.to_string()), server, servers),
            code => return self.fail(LookupError::Refused(code.to_string()), server, servers),
        }
        let Read {
            addresses,
            last_name,
            ttl,
        } = read(answer);
        self.ttl = self.ttl.min(ttl);
        let query = &self.message.queries[0];
        // If there is no address at the end of the aliases, the server names the responsible zone.
        let is_cut = last_name != query.name() && answer.authorities.is_empty();
        if !addresses.is_empty() {
            self.end = Some(Ok(addresses));
        } else if is_cut && answer.metadata.response_code == ResponseCode::NoError && self.aliases < ALIASES_MAX {
            self.aliases += 1;
            self.message = message(last_name.clone(), query.query_type());
            return Then::AskAgain;
        } else {
            self.end = Some(Err(LookupError::NoAddress));
        }
        Then::Wait
    }
}

fn message(name: Name, kind: RecordType) -> Message {
    let mut message = Message::query();
    message.metadata.recursion_desired = true;
    message.add_query(Query::query(name, kind));
    message
}

/// Whether the answer is final: addresses, or that there is no such name.
fn is_conclusive(answer: &Message) -> bool {
    matches!(
        answer.metadata.response_code,
        ResponseCode::NoError | ResponseCode::NXDomain
    )
}

/// The content of an answer, along the chain of aliases from the name that was asked for.
struct Read<'a> {
    addresses: Vec<IpAddr>,
    last_name: &'a Name,
    ttl: u32,
}

/// The answer must contain a question.
fn read(answer: &Message) -> Read<'_> {
    let query = &answer.queries[0];
    let mut read = Read {
        addresses: Vec::new(),
        last_name: query.name(),
        ttl: u32::MAX,
    };
    for record in answer
        .answers
        .iter()
        .filter(|record| record.dns_class == query.query_class())
    {
        if record.name != *read.last_name {
            continue;
        }
        if let RData::CNAME(name) = &record.data {
            read.last_name = &name.0;
        } else if record.record_type() == query.query_type() {
            read.addresses.extend(record.data.ip_addr());
        } else {
            continue;
        }
        read.ttl = read.ttl.min(record.ttl);
    }
    read
}

/// Combines the answers to both questions.
fn found(questions: [Question; 2]) -> Result<Found, LookupError> {
    // Most machines can reach only IPv4. If the answer for IPv4 is missing, it may have been lost, so the rest is valid only for
    // a moment.
    let is_whole = matches!(questions[0].end, Some(Ok(_) | Err(LookupError::NoAddress)));
    let mut ttl = if is_whole { u32::MAX } else { 0 };
    let mut addresses = Vec::new();
    let mut error = LookupError::NoAddress;
    for question in questions {
        match question.end {
            Some(Ok(more)) => {
                addresses.extend(more);
                ttl = ttl.min(question.ttl);
            }
            Some(Err(other)) if !other.is_final() => error = other,
            _ => {}
        }
    }
    if addresses.is_empty() {
        return Err(error);
    }
    Ok(Found {
        addresses: addresses.into(),
        ttl: Duration::from_secs(ttl.into()),
    })
}
