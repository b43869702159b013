//! CLIENT TRACKING and its related commands, on the client's core.

mod invalidations;

use crate::clients::Clients;
use crate::clients::session::Session;
use crate::clients::tracking::{Mode, Redirect, Tracking};
use crate::execution::engine::Engine;
use crate::execution::outbox::{InvalidKeys, TrackingMessage};
use crate::message::DhtContext;
use dht_data::commands::tracking::{NO_SUCH_CLIENT, TrackingCommand, TrackingOptions};
use dht_data::keyspace::invalidations::Prefixes;
use dht_data::protocol::errors::{Error, Result};
use dht_data::protocol::reply::{Reply, ReplyTo};
use invalidations::Push;
use machine::{ConnId, CoreId, ShardInfo};
use std::collections::{BTreeMap, BTreeSet};

/// The state that the tracking clients of this core share.
#[derive(Debug, Default)]
pub(super) struct TrackerState {
    /// The clients of this core that have registered each broadcast prefix.
    prefixes: Prefixes<ConnId>,
    postponed: BTreeMap<ConnId, Vec<Push>>,
    /// The invalidations for clients whose running EXEC may still turn tracking on.
    unrouted: Vec<(ConnId, InvalidKeys)>,
}

/// Connects the tracking clients with the engine, which reports the changes of keys.
pub(super) struct Trackers<'a> {
    pub(super) state: &'a mut TrackerState,
    pub(super) clients: &'a mut Clients,
    pub(super) engine: &'a mut Engine,
    pub(super) shard: ShardInfo,
}

impl Trackers<'_> {
    /// Executes a command without REDIRECT. With that option, the target must be found first (see [`Self::on_client_found`]).
    pub(super) fn execute(&mut self, session: &mut Session, command: TrackingCommand) -> Result {
        match command {
            TrackingCommand::Configure(options) => self.configure(session, *options, None)?,
            TrackingCommand::Caching(answer) => {
                check_caching(session.tracking.get().map(|tracking| tracking.mode), answer)?;
                // CLIENT CACHING applies to the commands that follow it. Inside EXEC, it is carried out only after the transaction's data
                // commands have run. Leave `has_caching` unset in that case, because the flag would wrongly apply to the first command
                // after EXEC.
                session.tracking.set_caching(self.shard.core, !session.held.by_transaction);
            }
            TrackingCommand::GetRedirect => {
                let id = session.tracking.redirect_id();
                return self.clients.reply_resp(session, |writer| writer.integer(id));
            }
            TrackingCommand::Info => {
                let tracking = core::mem::take(&mut session.tracking);
                self.clients.reply(session, |reply| tracking.write_info(&mut reply.resp()));
                session.tracking = tracking;
                return Ok(());
            }
        }
        self.clients.reply_resp(session, |writer| writer.ok())
    }

    /// Returns the connection of the client with this ID, and keeps that client on this core.
    pub(super) fn pin_redirect_target(&mut self, id: u64, cx: &mut impl DhtContext) -> Option<ConnId> {
        let conn = self.clients.find(|session| session.info.id == id).pop()?;
        let mut session = self.clients.take(conn)?;
        session.info.is_pinned = true;
        self.clients.release(session, cx);
        Some(conn)
    }

    /// Completes a CLIENT TRACKING with REDIRECT. `target` is the core and the connection that have the client ID given after REDIRECT, or
    /// `None` if there is no such client.
    pub(super) fn on_client_found(
        &mut self,
        reply_to: ReplyTo,
        options: TrackingOptions,
        target: Option<(CoreId, ConnId)>,
        cx: &mut impl DhtContext,
    ) {
        let Some(mut session) = self.clients.take(reply_to.conn) else { return };
        let redirect = options.redirect.zip(target).map(|(id, (core, conn))| Redirect { id, core, conn });
        let result = if redirect.is_some() {
            self.configure(&mut session, options, redirect)
        } else {
            Err(NO_SUCH_CLIENT)
        };
        self.clients.release(session, cx);
        result.as_ref().err().inspect(|error| self.engine.stats.error(error));
        self.clients.reply_late(reply_to, |reply: &mut Reply<'_>| result.map(|()| reply.ok()), cx);
    }

    fn configure(
        &mut self,
        session: &mut Session,
        options: TrackingOptions,
        redirect: Option<Redirect>,
    ) -> Result {
        if !options.is_on.ok_or(Error::SYNTAX)? {
            self.end(session);
            return Ok(());
        }
        let tracking = Tracking::enable(session.tracking.get(), options, redirect)?;
        self.register_prefixes(session.reply_to().conn, &tracking.prefixes, true);
        session.tracking.turn_on(self.shard.core, tracking);
        Ok(())
    }

    pub(super) fn end(&mut self, session: &mut Session) {
        if let Some(tracking) = session.tracking.turn_off() {
            self.register_prefixes(session.reply_to().conn, &tracking.prefixes, false);
        }
    }

    /// Removes the broadcast prefixes of clients that have disconnected.
    #[inline]
    pub(super) fn end_abandoned(&mut self) {
        while let Some((conn, tracking)) = self.clients.take_abandoned_tracking() {
            self.register_prefixes(conn, &tracking.prefixes, false);
        }
    }

    /// Adds or removes the BCAST prefixes of a client, and notifies the other cores. There is no need to wait for them, because delivery
    /// between cores is causal. A core thus learns of the prefixes before it executes any write sent after the reply to CLIENT TRACKING.
    fn register_prefixes(&mut self, conn: ConnId, prefixes: &BTreeSet<Box<[u8]>>, is_registered: bool) {
        for prefix in prefixes {
            if self.state.prefixes.set(prefix, conn, is_registered) {
                self.engine.notifications().set_broadcast_prefix(prefix, self.shard.core, is_registered);
                for core in self.shard.other_cores() {
                    let message = TrackingMessage::Prefix { prefix: prefix.clone(), is_registered };
                    self.engine.outbox.send_tracking(core, message);
                }
            }
        }
    }
}

fn check_caching(mode: Option<Mode>, answer: Option<bool>) -> Result {
    Err(match (mode, answer) {
        (Some(Mode::OptIn), Some(true)) | (Some(Mode::OptOut), Some(false)) => return Ok(()),
        (None, _) => "ERR CLIENT CACHING can be called only when the client is in tracking mode with OPTIN or OPTOUT mode enabled".into(),
        (_, Some(true)) => "ERR CLIENT CACHING YES is only valid when tracking is enabled in OPTIN mode.".into(),
        (_, Some(false)) => "ERR CLIENT CACHING NO is only valid when tracking is enabled in OPTOUT mode.".into(),
        (_, None) => Error::SYNTAX,
    })
}
