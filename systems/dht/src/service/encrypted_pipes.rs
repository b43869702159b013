//! Opens a [pipe](crate::clients::pipe) with the mutual TLS of the cluster. Such a pipe goes to the leader's link port, so the
//! certificates and limits of the client ports do not apply to it.
//!
//! The follower sends [`UPGRADE`] instead of the hello that begins an ordinary link. Only core 0 listens on the link port, so it
//! distributes the pipes among the cores in round-robin order. The core that gets the pipe answers with `UPGRADE`, and both ends start TLS.
//! The follower then sends a token, which proves that it knows the cluster key. The next byte is 1 if the follower's client uses TLS. The
//! connection becomes a session that begins with the [preamble](super::preamble).

use super::DhtCore;
use crate::clients::Port;
use crate::message::DhtContext;
use crate::timer::Timer;
use core::time::Duration;
use machine::{Address, ConnId, Input, Instant, TlsRole};
use std::collections::BTreeMap;
use wire::cluster_auth::PROOF;
use wire::link_tls::LinkTls;

/// No hello, TLS record or text protocol begins with this byte.
pub(super) const UPGRADE: &[u8] = &[0xF5];
/// Each core keeps at most this many pipes that have not sent their token yet. Beyond the limit, the oldest pipe is closed, so that
/// connections that never finish cannot lock out the followers.
const OPENING_MAX: usize = 1024;
/// The time that a pipe has to complete its handshake and send its token.
const OPENING_TIMEOUT: Duration = Duration::from_secs(10);

/// The incoming pipes that have not sent their token yet.
#[derive(Debug, Default)]
pub(super) struct OpeningPipes {
    /// The source address and the deadline of each pipe.
    pub(super) sources: BTreeMap<ConnId, (Address, Instant)>,
}

impl OpeningPipes {
    /// Closes the pipes that have missed their deadline, and the oldest pipes in excess of `OPENING_MAX`. Then sets the timer for the next
    /// deadline.
    pub(super) fn evict(&mut self, cx: &mut impl DhtContext) {
        while let Some((deadline, conn)) = self.sources.iter().map(|(conn, (_, at))| (*at, *conn)).min() {
            if cx.now() < deadline && self.sources.len() <= OPENING_MAX {
                return cx.set_timer_at(Timer::OpeningPipes.id(), deadline);
            }
            self.sources.remove(&conn);
            cx.abort(conn);
        }
    }
}

impl DhtCore {
    /// Passes a pipe from the link port to the core that will serve it.
    pub(super) fn assign_pipe(&mut self, conn: ConnId, from: Address, cx: &mut impl DhtContext) {
        if self.replication.as_ref().is_none_or(|config| config.link_tls == LinkTls::Off) {
            return cx.abort(conn);
        }
        let core = self.choose_core(Port::Resp, None);
        if core == self.shard.core || !cx.move_connection(conn, &from, core) {
            self.encrypt_pipe(conn, from, cx);
        }
    }

    pub(super) fn encrypt_pipe(&mut self, conn: ConnId, from: Address, cx: &mut impl DhtContext) {
        self.opening_pipes.sources.insert(conn, (from, cx.now() + OPENING_TIMEOUT));
        cx.write(conn, UPGRADE);
        cx.start_link_tls(conn, TlsRole::Server, &mut Input::lent(&[], cx.now(), None));
        self.opening_pipes.evict(cx);
    }

    /// Reads the token from a new incoming pipe. Returns whether the pipe has become a session.
    pub(super) fn admit_pipe(
        &mut self,
        conn: ConnId,
        input: &mut Input<'_>,
        cx: &mut impl DhtContext,
    ) -> bool {
        let Some([token @ .., is_client_tls]) = input.bytes().get(..=PROOF) else { return false };
        let Some((from, _)) = self.opening_pipes.sources.remove(&conn) else { return false };
        input.consume(PROOF + 1);
        if !(self.accepts_token(token) || self.accepts_shard_token(token)) || !self.shutdown.is_running() {
            cx.abort(conn);
            return false;
        }
        self.open_session(conn, from, Port::Resp, self.config.resp, cx);
        let Some(mut session) = self.clients.take(conn) else { return false };
        session.is_encrypted_pipe = true;
        session.info.is_tls = *is_client_tls == 1;
        self.clients.release(session, cx);
        true
    }
}
