//! Checks a request, and routes it to whatever executes it.

use super::DhtCore;
use super::acknowledgements::postpone_wait;
use super::cluster_commands::explain_administration;
use super::pubsub::check_subscriber;
use crate::clients::Port;
use crate::clients::session::Session;
use crate::execution::transaction::{Order, Transaction};
use crate::message::DhtContext;
use dht_data::commands::needs::PIPE_COMMAND;
use dht_data::commands::request::Request;
use dht_data::commands::row::{ALLOW_BUSY, Command, Handler, NO_AUTH, NOSCRIPT, PUBSUB, REPLICATED, WRITE};
use dht_data::commands::table;
use dht_data::protocol::buffer::Mark;
use dht_data::protocol::errors::{Error, NOAUTH, Result};
use dht_data::protocol::reply::ReplyFormat;
use machine::{Blob, CoreId};
use smallvec::{SmallVec, smallvec};
use state::Slot;
use state::table::EntryLocation;

/// A request as it was read.
#[derive(Clone, Copy, Debug)]
pub(super) struct Parsed<'r> {
    /// The command whose name is the first word, or `None` if there is no such command.
    pub(super) command: Option<&'static Command>,
    pub(super) words: &'r [&'r [u8]],
    pub(super) blob: Option<&'r Blob>,
    /// The result of [`DhtCore::locate_key`].
    pub(super) key: (Slot, Option<EntryLocation>),
}

impl<'r> Parsed<'r> {
    #[inline]
    pub(super) fn request(&self, command: &'static Command, session: &Session) -> Request<'r> {
        let Self { words, blob, key: (slot, _), .. } = *self;
        Request {
            command,
            words,
            blob,
            database: session.database,
            slot,
            reply_to: session.reply_to(),
            is_pipelined: session.is_pipelining(),
            tracking: session.request_tracking,
        }
    }
}

impl DhtCore {
    /// Returns true if the next request must stay in the input for now. The session is then blocked, and the request is read again when
    /// the session is resumed.
    #[inline]
    pub(super) fn must_postpone(
        &mut self,
        session: &mut Session,
        command: Option<&'static Command>,
        words: &[&[u8]],
    ) -> bool {
        if self.clients.pause.is_some()
            && session.port != Port::Sentinel
            && self.postpone_in_pause(session, command, words)
        {
            return true;
        }
        self.submit_scripts_before(session, command)
            || command.is_some_and(|command| {
                !command.has_one_key
                    && (self.postpone_for_messages(session, command)
                        || self.postpone_for_shards(session, command, words)
                        || postpone_wait(session, command, self.replication.is_some()))
            })
    }

    #[inline]
    pub(super) fn dispatch(&mut self, session: &mut Session, parsed: Parsed<'_>, cx: &mut impl DhtContext) {
        session.last_command = parsed.command;
        match parsed.command {
            Some(command) if self.may_take_fast_path(session, command, &parsed) => {
                self.engine.stats.command_read(command);
                self.execute_on_key(session, parsed.request(command, session), parsed.key.1);
            }
            _ => {
                session.begin_request();
                if let Err(error) = self.check_and_route(session, parsed, cx) {
                    self.refuse_unqueued(session, error);
                }
                session.end_request();
                if self.engine.cluster.routes.is_some() {
                    self.end_placement(session);
                }
                if session.has_caching
                    && session.multi.is_none()
                    && parsed.command.is_none_or(|command| command.name != "client")
                {
                    session.set_caching(self.shard.core, false);
                }
            }
        }
    }

    /// Whether `check_and_route` would do nothing but execute a request on its one key, as it does for nearly all requests. The checks of
    /// the keys are the same functions in both places.
    #[inline]
    fn may_take_fast_path(&self, session: &Session, command: &Command, parsed: &Parsed<'_>) -> bool {
        let slot = parsed.key.0;
        command.has_one_key
            && session.is_ordinary()
            && !self.engine.is_monitored()
            && command.takes(parsed.words.len())
            && self.check_key_length(parsed.words[1]).is_ok()
            && self.check_slots(session, &[slot]).is_ok()
            && self.engine.serves(slot)
    }

    #[inline]
    fn check_key_length(&self, key: &[u8]) -> Result {
        let key_max = self.config.limits.key_max;
        if key.len() <= key_max { Ok(()) } else { Err(Error::key_too_long(key_max)) }
    }

    #[inline]
    fn check_slots(&self, session: &Session, slots: &[Slot]) -> Result {
        self.engine
            .cluster
            .check_slots(slots, session.port.store().is_some(), || session.info.is_tls.then_some(&self.tls))
    }

    #[inline(never)]
    fn check_and_route(
        &mut self,
        session: &mut Session,
        parsed: Parsed<'_>,
        cx: &mut impl DhtContext,
    ) -> Result {
        let words = parsed.words;
        if let Some(command) = parsed.command.filter(|_| session.port == Port::Sentinel) {
            return self.execute_at_sentinel_port(session, command, parsed, cx);
        }
        let Some(command) =
            parsed.command.filter(|command| !command.has(REPLICATED) || self.replication.is_some())
        else {
            if words[0] == PIPE_COMMAND && self.replication.is_some() && session.port != Port::Sentinel {
                return self.accept_preamble(session, &words[1..]);
            }
            // A web page can make a browser send an HTTP request to any port. Such a request must not read or change any data, so the
            // connection is closed.
            session.is_closing =
                [&b"POST"[..], b"HOST:"].iter().any(|http| words[0].eq_ignore_ascii_case(http));
            self.engine.stats.counters.unknown_commands += u64::from(!session.is_closing);
            return if session.is_closing { Ok(()) } else { Err(table::unknown_command(words)) };
        };
        self.engine.stats.command_read(command);
        let command = table::resolve(command, words).map_err(|error| {
            self.replication.as_ref().and_then(|_| explain_administration(words)).unwrap_or(error)
        })?;
        if session.must_authenticate()
            && !command.has(NO_AUTH)
            && !self.is_open_to_sentinel_clients(session, command, words)
        {
            return Err(NOAUTH.into());
        }
        command.keys_of(words).try_for_each(|key| self.check_key_length(key))?;
        self.check_permission(session, command, words, cx)?;
        let slots: SmallVec<[Slot; 16]> = if command.has_one_key {
            smallvec![parsed.key.0]
        } else {
            command.keys_of(words).map(Slot::of).collect()
        };
        self.check_slots(session, &slots)?;
        if command.has(PUBSUB) {
            let slots: SmallVec<[Slot; 16]> = command.shard_channels_of(words).map(Slot::of).collect();
            self.check_slots(session, &slots)?;
        }
        if session.is_subscribed() {
            check_subscriber(session, command)?;
        }
        self.engine.check_replica_allows(command)?;
        if !command.has(ALLOW_BUSY) {
            self.engine.check_busy()?;
        }
        let mut request =
            Request { slot: slots.first().copied().unwrap_or_default(), ..parsed.request(command, session) };
        session.forwarding.expect_reply_to(command);
        self.engine.stats.work.crossing += u64::from(self.engine.cluster.spans_stores(&slots));
        if matches!(command.handler, Handler::Blocking(_)) && self.engine.has_job_queues() {
            session.info.is_pinned = true;
        }
        if self.is_routed(session) || self.continues_cluster_scan(session, command, words) {
            let Some(command) = self.route_to_shard(session, &request, cx)? else { return Ok(()) };
            request.command = command;
        }
        if self.enqueue(session, &request, &slots)? {
            return Ok(());
        }
        if self.engine.is_monitored() {
            self.show_to_monitors(session, &request);
        }
        match command.handler {
            Handler::Keys(_) if command.has(PUBSUB) && !self.engine.has_lent_stores() => {
                // A cluster client adds up the PUBSUB replies of all ports, so a core's own port reports only that core's subscribers.
                self.engine.report_subscribers_of(session.port.store().map(|store| CoreId(store.0)));
                self.execute_here(session, request, None);
                self.engine.report_subscribers_of(None);
            }
            Handler::Server(_) | Handler::Container => self.execute_server_request(session, &request, cx),
            Handler::Script(name) => self.start_script(session, request, name, &slots),
            Handler::Blocking(_) if command.may_block(words) => {
                self.start_blocking(session, request, &slots, cx)
            }
            Handler::Keys(_) if slots.len() == 1 && command.keys[0].begins_with_key() => {
                self.execute_on_key(session, request, None)
            }
            Handler::Keys(_) | Handler::Blocking(_) if self.engine.can_execute_on(&slots) => {
                self.execute_here(session, request, None)
            }
            Handler::Keys(_) | Handler::Blocking(_) | Handler::Stores(..) => {
                // This command may change a script, a function or a user. The client's next request may run on another shard, so it must
                // wait until the change is complete.
                session.is_at_barrier |= command.has(NOSCRIPT) && self.is_routed(session);
                let reply_to = session.reserve_reply();
                let router = self.engine.router(session.port.store());
                self.submit(
                    session,
                    Transaction::for_command(&Request { reply_to, ..request }, self.shard.core, router),
                );
            }
        }
        Ok(())
    }

    /// Executes a request that has a single key, in `words[1]`. The key must belong to this node.
    #[inline]
    pub(super) fn execute_on_key(
        &mut self,
        session: &mut Session,
        request: Request<'_>,
        location: Option<EntryLocation>,
    ) {
        if self.engine.can_execute(&request) {
            return self.execute_here(session, request, location);
        }
        session.forwarding.on_request(request.command);
        self.engine
            .forward(&Request { reply_to: session.reserve_reply_as(request.reply_to.format), ..request });
    }

    #[inline]
    fn execute_here(&mut self, session: &mut Session, request: Request<'_>, location: Option<EntryLocation>) {
        let buffer = &mut self.clients.writer.buffer;
        let start = buffer.end();
        if self.engine.execute(&request, location, buffer) {
            self.hold_reply(session, request.reply_to.format, request.command.has(WRITE), start);
        } else {
            self.clients.writer.keep_order(session, start);
        }
    }

    /// Sends the reply that was just written, which begins at `start`, after the client's earlier replies. With `must_wait`, the reply is
    /// held until the log is durable.
    pub(super) fn end_reply(&mut self, session: &mut Session, must_wait: bool, is_write: bool, start: Mark) {
        if must_wait {
            self.hold_reply(session, session.format(), is_write, start);
        } else {
            self.clients.writer.keep_order(session, start);
        }
    }

    /// Holds back the reply that was just written, which begins at `start`, until the log is durable.
    fn hold_reply(&mut self, session: &mut Session, format: ReplyFormat, is_write: bool, start: Mark) {
        let buffer = &mut self.clients.writer.buffer;
        session.forwarding.expect_bytes(buffer.end().bytes - start.bytes);
        self.engine.hold(session.reserve_reply_as(format), is_write, buffer, start);
    }

    pub(super) fn submit(&mut self, session: &mut Session, mut transaction: Box<Transaction>) {
        session.is_in_transaction = self.engine.mark_blocks_client(&mut transaction);
        transaction.is_from_cluster_client |= session.routing.is_cluster_client;
        transaction.order = Order::Optimistic { began_at: session.last_request_at };
        if let Some(user) = session.restricted_user() {
            transaction.user = Some(user.clone());
        }
        self.engine.shorten_route(&mut transaction);
        self.engine.submit(transaction);
    }

    /// Replies with an error to a request that was not executed.
    pub(super) fn refuse(&mut self, session: &mut Session, error: Error) {
        self.engine.stats.refused(session.last_command, &error);
        let _ = self.clients.try_reply(session, |_| Err(error));
    }
}
