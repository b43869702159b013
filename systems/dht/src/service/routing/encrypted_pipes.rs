//! Opens a [pipe](crate::clients::pipe) with the mutual TLS of the cluster. Such a pipe goes to the leader's link port, so the
//! certificates and limits of the client ports do not apply to it.
//!
//! The follower sends [`UPGRADE`] instead of the hello that begins an ordinary link. Only core 0 listens on the link port, so it
//! distributes the pipes among the cores in round-robin order. The core that gets the pipe answers with `UPGRADE`, and both ends start TLS.
//! The follower then sends a token, which proves that it knows the cluster key. The next byte is 1 if the follower's client uses TLS. The
//! connection becomes a session that begins with the [preamble](super::preamble).

use crate::message::DhtContext;
use crate::timer::Timer;
use core::time::Duration;
use machine::{Address, ConnId, Input, Instant, TlsRole};
use std::collections::BTreeMap;

/// No hello, TLS record or text protocol begins with this byte.
pub(crate) const UPGRADE: &[u8] = &[0xF5];
/// Each core keeps at most this many pipes that have not sent their token yet. Beyond the limit, the oldest pipe is closed, so that
/// connections that never finish cannot lock out the followers.
const OPENING_MAX: usize = 1024;
/// The time that a pipe has to complete its handshake and send its token.
const OPENING_TIMEOUT: Duration = Duration::from_secs(10);

/// The incoming pipes that have not sent their token yet.
#[derive(Debug, Default)]
pub(crate) struct OpeningPipes {
    /// The source address and the deadline of each pipe.
    sources: BTreeMap<ConnId, (Address, Instant)>,
}

impl OpeningPipes {
    pub(crate) fn owns(&self, conn: ConnId) -> bool {
        self.sources.contains_key(&conn)
    }

    /// Forgets a pipe, and returns its source address.
    pub(crate) fn remove(&mut self, conn: ConnId) -> Option<Address> {
        self.sources.remove(&conn).map(|(from, _)| from)
    }

    /// Closes the pipes that have missed their deadline, and the oldest pipes in excess of `OPENING_MAX`. Then sets the timer for the next
    /// deadline.
    pub(crate) fn evict(&mut self, cx: &mut impl DhtContext) {
        while let Some((deadline, conn)) = self.sources.iter().map(|(conn, (_, at))| (*at, *conn)).min() {
            if cx.now() < deadline && self.sources.len() <= OPENING_MAX {
                return cx.set_timer_at(Timer::OpeningPipes.id(), deadline);
            }
            self.sources.remove(&conn);
            cx.abort(conn);
        }
    }

    pub(crate) fn encrypt(&mut self, conn: ConnId, from: Address, cx: &mut impl DhtContext) {
        self.sources.insert(conn, (from, cx.now() + OPENING_TIMEOUT));
        cx.write(conn, UPGRADE);
        cx.start_link_tls(conn, TlsRole::Server, &mut Input::lent(&[], cx.now(), None));
        self.evict(cx);
    }
}
