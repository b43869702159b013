//! The handshake of a link, in which both ends agree on a protocol version and prove that they know the cluster key. Each end sends a hello
//! message with a random challenge, followed by a proof. [`wire::cluster_auth`] describes these messages.

use core::ops::RangeInclusive;
use machine::Input;
use wire::Outcome;
use wire::cluster_auth::{Challenge, End, Key, PROOF};
use wire::link::{self, Hello, Refusal};
use wire::link_tls::LinkTls;

/// The purpose of a link. The dialler announces it in the `core` field of its hello.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Purpose {
    Messages = 0,
    /// The dialler sends only its [stall message](crate::Peers::with_stall_message), which shows that it is alive while its core is stuck
    /// in a long event.
    Stalls = 1,
}

#[derive(Debug)]
pub(crate) struct Handshake {
    end: End,
    ours: Hello<'static>,
    theirs: Option<Hello<'static>>,
}

/// Returns whether `bytes` begin with a hello whose system name is `system`. The rest of the hello need not have arrived.
pub(crate) fn is_hello_for(system: &str, bytes: &[u8]) -> bool {
    // Expect an empty system name, which no real hello has. `read_hello` then refuses `bytes` as soon as the name has arrived, and the
    // refusal contains that name.
    let nameless = Hello { system: "", version: 0, node: 0, core: 0, challenge: None };
    matches!(link::read_hello(bytes, &nameless), Outcome::Fault(Refusal::OtherSystem { theirs, .. }) if theirs == system)
}

impl Handshake {
    /// Begins a handshake. If this end is the dialler, its hello is appended to `output`.
    pub(crate) fn begin(
        end: End,
        purpose: Purpose,
        system: &'static str,
        version: u16,
        challenge: Challenge,
        output: &mut Vec<u8>,
    ) -> Self {
        let ours = Hello { system, version, node: 0, core: purpose as u16, challenge: Some(challenge) };
        if end == End::Dialler {
            link::write_hello(output, &ours);
        }
        Self { end, ours, theirs: None }
    }

    /// Whether this is the accepting end, and it has sent its proof.
    pub(crate) fn awaits_proof_of_dialler(&self) -> bool {
        self.end == End::Acceptor && self.theirs.is_some()
    }

    /// Whether this is the accepting end, and it has consumed no input.
    pub(crate) fn awaits_hello_of_dialler(&self) -> bool {
        self.end == End::Acceptor && self.theirs.is_none()
    }

    /// Returns the purpose that the dialler has announced.
    pub(crate) fn purpose(&self) -> Purpose {
        let dialler = if self.end == End::Dialler { Some(self.ours) } else { self.theirs };
        if dialler.is_some_and(|hello| hello.core == Purpose::Stalls as u16) {
            Purpose::Stalls
        } else {
            Purpose::Messages
        }
    }

    /// Consumes the other end's part of the handshake, and appends the answer to `output`. Once the handshake is complete, returns the
    /// agreed version and whether the link switches to TLS next. An error is a message for the operator.
    pub(crate) fn read(
        &mut self,
        key: &Key,
        versions: &RangeInclusive<u16>,
        tls: LinkTls,
        input: &mut Input<'_>,
        output: &mut Vec<u8>,
    ) -> Result<Option<(u16, bool)>, String> {
        let ours = self.ours;
        if self.theirs.is_none() {
            // Accept a hello with any newer version. The newer node is the one that decides whether it still supports our version.
            let theirs = match link::read_hello(input.bytes(), &Hello { version: u16::MAX, ..ours }) {
                Outcome::Partial { .. } => return Ok(None),
                Outcome::Fault(refusal) => return Err(refusal.to_string()),
                Outcome::Done { value, used } => {
                    input.consume(used);
                    *self.theirs.insert(Hello { system: ours.system, ..value })
                }
            };
            if self.end == End::Acceptor {
                link::write_hello(output, &ours);
                output.extend_from_slice(&key.proof(End::Acceptor, &theirs, &ours));
            }
        }
        let (Some(theirs), Some(proof)) = (self.theirs, input.bytes().first_chunk::<PROOF>()) else {
            return Ok(None);
        };
        input.consume(PROOF);
        let is_proved = match self.end {
            End::Dialler => key.is_proved(End::Acceptor, &ours, &theirs, proof),
            End::Acceptor => key.is_proved(End::Dialler, &theirs, &ours, proof),
        };
        if !is_proved {
            return Err(Refusal::OtherKey.to_string());
        }
        if theirs.version < *versions.start() {
            return Err(format!(
                "the other node uses protocol version {}, but this node needs at least version {}: upgrade the other node",
                theirs.version,
                versions.start()
            ));
        }
        let uses_tls = tls.negotiate(&theirs)?;
        if self.end == End::Dialler {
            output.extend_from_slice(&key.proof(End::Dialler, &ours, &theirs));
        }
        Ok(Some((ours.version.min(theirs.version), uses_tls)))
    }
}
