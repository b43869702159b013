//! WAIT and WAITAOF. There are no replicas, so a client that asks for one waits until its timeout.
//!
//! WAITAOF is read only when the client's earlier requests have their replies. Under `sync`, its writes are durable by then. Under
//! `batch`, their effects have been sent to the log, so it is enough to wait for the next batch of this core.

use super::Dht;
use crate::clients::session::{Awaited, Session};
use crate::commands::row::Command;
use crate::commands::server_command::Acknowledgements;
use crate::commands::table::id_of;
use crate::config::Durability;
use crate::message::DhtContext;
use crate::protocol::errors::Result;
use core::time::Duration;

const WAITAOF: usize = id_of("waitaof");

/// Returns whether the next request is a WAITAOF that must wait for earlier replies.
pub(super) fn postpone_waitaof(session: &mut Session, next: &Command) -> bool {
    let must_wait = usize::from(next.id) == WAITAOF && session.is_pipelining();
    session.is_at_barrier |= must_wait;
    must_wait
}

impl Dht {
    pub(super) fn await_acknowledgements(
        &mut self,
        session: &mut Session,
        wanted: Acknowledgements,
        cx: &mut impl DhtContext,
    ) -> Result {
        let durability = self.config.durability;
        if wanted.timeout_ms > i64::MAX as u64 - cx.wall_time().millis() {
            return Err("ERR timeout is out of range".into());
        }
        if wanted.local == Some(true) && durability == Durability::Memory {
            return Err("ERR WAITAOF cannot be used when numlocal is set but appendonly is disabled.".into());
        }
        let is_durable = durability == Durability::Sync;
        // Inside EXEC, the command must not wait.
        if wanted.is_satisfied(is_durable) || session.is_in_transaction {
            self.clients.reply(session, |reply| wanted.write_reply(is_durable, &mut reply.resp()));
            return Ok(());
        }
        let batch = (wanted.local.is_some() && durability == Durability::Batch)
            .then(|| self.engine.request_durability());
        let timeout = (wanted.timeout_ms > 0).then(|| Duration::from_millis(wanted.timeout_ms));
        self.clients.begin_timed_wait(
            session,
            Awaited::Acknowledgements { wanted, is_durable, batch },
            timeout,
            cx,
        );
        Ok(())
    }
}
