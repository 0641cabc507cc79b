//! Proves that both nodes know the secret of the cluster and have the keys of their ids, and encrypts the connection: Noise
//! `XXpsk0`, with the crate `snow`. Only this module uses that crate.
//!
//! Owns the three handshake messages, each with a length of 16 bits in front, and the division of the plaintext into
//! encrypted messages. Has no timeouts; the callers set them (`link.rs`, `server.rs`).
//!
//! An attacker can record and repeat the first message. So the side that accepts believes nothing of the hello in it before the
//! third message, which proves the keys.

mod cipher;

use std::fmt;
use std::io;
use std::sync::Arc;

use bytes::BytesMut;
use snow::params::{CipherChoice, DHChoice, HashChoice};
use snow::resolvers::{CryptoResolver, DefaultResolver};
use snow::types::{Cipher, Dh, Hash, Random};
use snow::{Builder, HandshakeState, StatelessTransportState};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

use crate::net::frame::Breach;
use crate::net::hello::{Hello, HelloRefusal, judge};
use crate::net::session::cipher::{ChaChaPoly, TAG_BYTES};
use crate::net::{LogMark, PeerProgressStore};
use xcron_runtime::entropy::Entropy;
use xcron_runtime::secret::Key;
use xcron_types::id::{NodeId, NodeKey, PublicKey};

const PATTERN: &str = "Noise_XXpsk0_25519_ChaChaPoly_SHA256";
/// Included in the handshake, so that another protocol with the same secret is refused.
const PROLOGUE: &[u8] = b"xcron peer connection 2";
/// Longest handshake message, in bytes: two keys, two tags, and a hello with room for new fields. The first bytes of other
/// protocols, read as a length, are nearly always larger.
const HANDSHAKE_BYTES_MAX: usize = 512;
/// Longest encrypted message in bytes, as defined by Noise.
pub(super) const SEALED_BYTES_MAX: usize = 65_535;
/// Maximum plaintext in one encrypted message, in bytes.
pub(super) const PLAIN_BYTES_MAX: usize = SEALED_BYTES_MAX - TAG_BYTES;

/// What a node needs to prove who it is, and to check others.
pub(super) struct Credentials {
    /// The private key of this node.
    pub own: NodeKey,
    /// Keys of the cluster's secret. The first one is used to connect, and any of them is accepted.
    pub cluster: Vec<Key>,
    /// For the keys of each connection.
    pub random: Arc<dyn Entropy>,
    /// Knows the keys of other nodes.
    pub memory: Arc<dyn PeerProgressStore>,
}

/// Both directions of a connection after its handshake, and the identity of the peer.
#[derive(Debug)]
pub(super) struct Session {
    pub sealer: Sealer,
    pub opener: Opener,
    pub peer: Known,
    /// The common protocol version.
    pub version: u16,
    /// Updated with the log position in each frame of the peer.
    pub mark: LogMark,
}

/// Another node after a handshake.
#[derive(Clone, Copy)]
pub(super) struct Known {
    pub hello: Hello,
    /// The node has proved that it has the private part of this key.
    pub key: PublicKey,
    /// The key of the cluster's secret that the handshake has used.
    pub cluster_key: Key,
}

impl fmt::Debug for Known {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // The key of the cluster is never shown.
        f.debug_struct("Known")
            .field("hello", &self.hello)
            .finish_non_exhaustive()
    }
}

/// Starts a connection to the node that `own` names.
pub(super) async fn initiate<S>(stream: &mut S, own: &Hello, credentials: &Credentials) -> Result<Session, HelloRefusal>
where
    S: AsyncRead + AsyncWrite + Unpin,
{
    let (noise, peer) = exchange(stream, own, credentials).await?;
    Ok(session(noise, judge(own, &peer.hello)?, peer))
}

/// Only asks the other node for its hello.
pub(super) async fn ask<S>(stream: &mut S, own: &Hello, credentials: &Credentials) -> Result<Known, HelloRefusal>
where
    S: AsyncRead + AsyncWrite + Unpin,
{
    Ok(exchange(stream, own, credentials).await?.1)
}

/// Sends this node's hello, receives the other one, and proves this node's key.
async fn exchange<S>(
    stream: &mut S,
    own: &Hello,
    credentials: &Credentials,
) -> Result<(HandshakeState, Known), HelloRefusal>
where
    S: AsyncRead + AsyncWrite + Unpin,
{
    let cluster_key = credentials.cluster[0];
    let mut noise = credentials
        .builder(&cluster_key)
        .build_initiator()
        .expect("the pattern needs no more");
    write(stream, &mut noise, &own.encode()).await?;
    let answer = read(stream).await?;
    if answer.is_empty() {
        return Err(HelloRefusal::Secret);
    }
    let hello = open_hello(&mut noise, &answer)?;
    write(stream, &mut noise, &[]).await?;
    let peer = credentials.check(hello, &noise, cluster_key)?;
    Ok((noise, peer))
}

/// Accepts a connection. `own` returns the hello for the caller, whose id is now known. `met` stores the progress of an accepted
/// peer before the first request of it is executed.
pub(super) async fn respond<S, F>(
    stream: &mut S,
    credentials: &Credentials,
    own: impl FnOnce(NodeId) -> Hello,
    met: impl FnOnce(Known) -> F,
) -> Result<Session, HelloRefusal>
where
    S: AsyncRead + AsyncWrite + Unpin,
    F: Future<Output = Result<LogMark, HelloRefusal>>,
{
    let (noise, own, peer) = answer(stream, credentials, own).await?;
    let version = judge(&own, &peer.hello)?;
    let mark = met(peer).await?;
    Ok(Session {
        mark,
        ..session(noise, version, peer)
    })
}

/// Only exchanges the hellos.
pub(super) async fn answer_hello<S>(
    stream: &mut S,
    credentials: &Credentials,
    own: impl FnOnce(NodeId) -> Hello,
) -> Result<Known, HelloRefusal>
where
    S: AsyncRead + AsyncWrite + Unpin,
{
    Ok(answer(stream, credentials, own).await?.2)
}

/// The accepting side of [`exchange`]. A node that will be refused gets the hello too, so that it can find the reason. Returns both
/// hellos.
async fn answer<S>(
    stream: &mut S,
    credentials: &Credentials,
    own: impl FnOnce(NodeId) -> Hello,
) -> Result<(HandshakeState, Hello, Known), HelloRefusal>
where
    S: AsyncRead + AsyncWrite + Unpin,
{
    let first = read(stream).await?;
    let opened = credentials.cluster.iter().find_map(|key| {
        let mut noise = credentials
            .builder(key)
            .build_responder()
            .expect("the pattern needs no more");
        Some((open_hello(&mut noise, &first).ok()?, noise, *key))
    });
    let Some((hello, mut noise, cluster_key)) = opened else {
        // The empty answer tells the other side that the secrets differ. It does not matter whether it arrives.
        drop(stream.write_all(&[0, 0]).await);
        return Err(HelloRefusal::Secret);
    };
    let own = own(hello.node);
    write(stream, &mut noise, &own.encode()).await?;
    let proof = read(stream).await?;
    open(&mut noise, &proof)?;
    let peer = credentials.check(hello, &noise, cluster_key)?;
    Ok((noise, own, peer))
}

impl Credentials {
    fn builder<'a>(&'a self, cluster: &'a Key) -> Builder<'a> {
        let pattern = PATTERN.parse().expect("the pattern is well-formed");
        Builder::with_resolver(pattern, Box::new(Resolver(self.random.clone())))
            .local_private_key(&self.own.0)
            .and_then(|builder| builder.psk(0, cluster))
            .and_then(|builder| builder.prologue(PROLOGUE))
            .expect("keys and prologue are given once")
    }

    /// Compares the key that the other node has proved with the one that belongs to its id. This comes before anything else of the
    /// hello is believed.
    fn check(&self, hello: Hello, noise: &HandshakeState, cluster_key: Key) -> Result<Known, HelloRefusal> {
        let key = noise.get_remote_static().and_then(|key| key.try_into().ok());
        let key = key.expect("the pattern exchanges the keys of both nodes");
        if self.memory.key(hello.node).is_some_and(|known| known != key) {
            return Err(HelloRefusal::Key(hello.node));
        }
        Ok(Known {
            hello,
            key,
            cluster_key,
        })
    }
}

fn session(noise: HandshakeState, version: u16, peer: Known) -> Session {
    let state = noise
        .into_stateless_transport_mode()
        .expect("all messages are exchanged");
    let state = Arc::new(state);
    Session {
        sealer: Sealer {
            state: state.clone(),
            nonce: 0,
        },
        opener: Opener { state, nonce: 0 },
        peer,
        version,
        mark: LogMark::default(),
    }
}

async fn write<S: AsyncWrite + Unpin>(
    stream: &mut S,
    noise: &mut HandshakeState,
    payload: &[u8],
) -> Result<(), HelloRefusal> {
    let mut message = [0; 2 + HANDSHAKE_BYTES_MAX];
    let length = noise
        .write_message(payload, &mut message[2..])
        .expect("a hello is shorter than the buffer, and it is our turn");
    message[..2].copy_from_slice(&u16::try_from(length).expect("shorter than the buffer").to_be_bytes());
    stream.write_all(&message[..2 + length]).await.map_err(broken)?;
    stream.flush().await.map_err(broken)
}

async fn read<S: AsyncRead + Unpin>(stream: &mut S) -> Result<Vec<u8>, HelloRefusal> {
    let length = usize::from(stream.read_u16().await.map_err(broken)?);
    if length > HANDSHAKE_BYTES_MAX {
        return Err(HelloRefusal::Protocol);
    }
    let mut message = vec![0; length];
    stream.read_exact(&mut message).await.map_err(broken)?;
    Ok(message)
}

fn open_hello(noise: &mut HandshakeState, message: &[u8]) -> Result<Hello, HelloRefusal> {
    Hello::decode(&open(noise, message)?).ok_or(HelloRefusal::Protocol)
}

fn open(noise: &mut HandshakeState, message: &[u8]) -> Result<Vec<u8>, HelloRefusal> {
    let mut payload = vec![0; HANDSHAKE_BYTES_MAX];
    let length = noise
        .read_message(message, &mut payload)
        .map_err(|_| HelloRefusal::Secret)?;
    payload.truncate(length);
    Ok(payload)
}

#[expect(clippy::needless_pass_by_value, reason = "for map_err")]
fn broken(error: io::Error) -> HelloRefusal {
    HelloRefusal::Broken(error.to_string())
}

/// The sending direction.
#[derive(Debug)]
pub(super) struct Sealer {
    state: Arc<StatelessTransportState>,
    nonce: u64,
}

impl Sealer {
    /// Encrypts `plain`, which has at most [`PLAIN_BYTES_MAX`] bytes, and appends the message to `out` after its length.
    pub(super) fn seal(&mut self, plain: &[u8], out: &mut Vec<u8>) {
        let length = plain.len() + TAG_BYTES;
        out.extend(
            u16::try_from(length)
                .expect("the caller limits the plaintext")
                .to_be_bytes(),
        );
        let start = out.len();
        out.resize(start + length, 0);
        self.state
            .write_message(self.nonce, plain, &mut out[start..])
            .expect("there is room, and no connection has 2^64 messages");
        self.nonce += 1;
    }
}

/// The receiving direction.
#[derive(Debug)]
pub(super) struct Opener {
    state: Arc<StatelessTransportState>,
    nonce: u64,
}

impl Opener {
    /// Decrypts the next message and appends it to `plain`.
    pub(super) fn open(&mut self, sealed: &[u8], plain: &mut BytesMut) -> Result<(), Breach> {
        let start = plain.len();
        plain.resize(start + sealed.len(), 0);
        let opened = self.state.read_message(self.nonce, sealed, &mut plain[start..]);
        plain.truncate(start + opened.as_ref().copied().unwrap_or(0));
        self.nonce += 1;
        opened.map(drop).map_err(|_| Breach::Unsealed)
    }
}

/// The cryptography of the library, with the node's own random numbers and a faster cipher.
struct Resolver(Arc<dyn Entropy>);

impl CryptoResolver for Resolver {
    fn resolve_rng(&self) -> Option<Box<dyn Random>> {
        Some(Box::new(Draw(self.0.clone())))
    }

    fn resolve_dh(&self, choice: &DHChoice) -> Option<Box<dyn Dh>> {
        DefaultResolver.resolve_dh(choice)
    }

    fn resolve_hash(&self, choice: &HashChoice) -> Option<Box<dyn Hash>> {
        DefaultResolver.resolve_hash(choice)
    }

    fn resolve_cipher(&self, choice: &CipherChoice) -> Option<Box<dyn Cipher>> {
        if *choice != CipherChoice::ChaChaPoly {
            return None;
        }
        Some(Box::new(ChaChaPoly::default()))
    }
}

struct Draw(Arc<dyn Entropy>);

impl Random for Draw {
    fn try_fill_bytes(&mut self, bytes: &mut [u8]) -> Result<(), snow::Error> {
        self.0.fill(bytes);
        Ok(())
    }
}
