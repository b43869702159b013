//! Opens a link. Both ends exchange the hellos and proofs of [`wire::cluster_auth`], and then switch to mutual TLS with certificates that
//! are derived from the cluster's key. As for all links, the simulator checks the key but does not encrypt.

use super::error::invalid_data;
use crate::executor::LocalCore;
use crate::net::TcpStream;
use crate::task::{current_core, random};
use machine::TlsRole;
use reactor::ClusterKey;
use reactor::tls::{Provider as _, Purpose, Status, Stream};
use std::io::{self, ErrorKind};
use std::sync::Arc;
use wire::Outcome;
use wire::cluster_auth::{End, PROOF};
use wire::link::{self, Hello};

const SYSTEM: &str = "ringwise-cluster";
/// The version of all messages between nodes. A link uses the lower version of its two ends.
const VERSION: u16 = 1;

#[derive(Clone)]
pub(super) struct Credentials {
    node: u16,
    /// The random beginning of all of this process's challenges, by which it recognizes a connection to itself.
    process: [u8; 8],
    key: ClusterKey,
    tls: Option<Arc<tls::Credentials>>,
}

/// A connection whose handshakes are complete.
pub(super) struct Secured {
    pub(super) stream: TcpStream,
    pub(super) tls: Option<Box<dyn Stream>>,
    /// The plaintext that has arrived together with the end of the handshake.
    pub(super) input: Vec<u8>,
}

impl Credentials {
    pub(super) fn new(node: u16, key: ClusterKey) -> io::Result<Self> {
        let load = || {
            let mut config = tls::TlsConfig::default();
            (config.dial, config.links) = (None, Some(tls::LinkConfig::Key(key.clone())));
            tls::Credentials::load(config).map_err(io::Error::other)
        };
        let tls = (!LocalCore::current().is_simulated).then(load).transpose()?;
        Ok(Self { node, process: random().to_le_bytes(), key, tls })
    }

    /// Returns whether a hello comes from another process with this node's number.
    pub(super) fn is_from_twin(&self, hello: &Hello<'_>) -> bool {
        hello.node == self.node
            && hello.challenge.is_some_and(|challenge| !challenge.starts_with(&self.process))
    }

    /// Returns the hello of the other end, once both ends have proved that they know the key. A refusal has the kind `InvalidData`.
    pub(super) async fn authenticate(&self, stream: &mut TcpStream, end: End) -> io::Result<Hello<'static>> {
        // TLS authenticates both ends again, so the challenge need not be unpredictable.
        let challenge =
            Some(std::array::from_fn(|at| self.process.get(at).copied().unwrap_or_else(|| random() as u8)));
        let ours =
            Hello { system: SYSTEM, version: VERSION, node: self.node, core: current_core().0, challenge };
        let mut output = Vec::new();
        link::write_hello(&mut output, &ours);
        stream.write_all(&output).await?;
        let theirs = read_hello(stream, ours).await?;
        let (other_end, dialler, acceptor) = match end {
            End::Dialler => (End::Acceptor, &ours, &theirs),
            End::Acceptor => (End::Dialler, &theirs, &ours),
        };
        // The acceptor gives its proof only to a node that knows the key, because a proof allows guessing the key offline.
        let (own_proof, mut proof) = (self.key.proof(end, dialler, acceptor), [0; PROOF]);
        if end == End::Dialler {
            stream.write_all(&own_proof).await?;
        }
        stream.read_exact(&mut proof).await?;
        let is_proved = self.key.is_proved(other_end, dialler, acceptor, &proof);
        if end == End::Acceptor {
            stream.write_all(if is_proved { &own_proof } else { &[0; PROOF] }).await?;
        }
        if !is_proved {
            return Err(invalid_data("the other node has a different key: give all nodes the same one"));
        }
        Ok(theirs)
    }

    pub(super) async fn encrypt(&self, mut stream: TcpStream, role: TlsRole) -> io::Result<Secured> {
        let mut input = Vec::new();
        let Some(credentials) = &self.tls else { return Ok(Secured { stream, tls: None, input }) };
        let mut tls = credentials.begin(Purpose::Link(role)).map_err(invalid_data)?;
        let mut received = Vec::new();
        loop {
            let mut records = Vec::new();
            let status = tls.decrypt(&mut received, &mut input, &mut records).map_err(invalid_data)?;
            stream.write_all(&records).await?;
            if status != Status::Handshaking {
                return Ok(Secured { stream, tls: Some(tls), input });
            }
            received = stream.next_chunk().await?.ok_or(ErrorKind::UnexpectedEof)?;
        }
    }
}

async fn read_hello(stream: &mut TcpStream, ours: Hello<'static>) -> io::Result<Hello<'static>> {
    let mut bytes = Vec::new();
    loop {
        // The newer node decides whether it still supports the other's version.
        match link::read_hello(&bytes, &Hello { version: u16::MAX, ..ours }) {
            Outcome::Partial { need } => bytes.extend(stream.next_bytes(need - bytes.len()).await?),
            Outcome::Done { value, .. } => return Ok(Hello { system: SYSTEM, ..value }),
            Outcome::Fault(refusal) => return Err(invalid_data(refusal)),
        }
    }
}
