//! Checks a request, and routes it to whatever executes it.

use super::acknowledgements::postpone_wait;
use super::cluster_commands::explain_administration;
use super::pubsub::{self, check_subscriber};
use super::replicas::postpone_psync;
use super::submission::{hold_reply, submit};
use super::{Dht, blocking, pause, runs, sentinel, sentinel_port, transactions};
use crate::clients::Port;
use crate::clients::session::Session;
use crate::execution::transaction::Transaction;
use crate::message::DhtContext;
use dht_data::commands::needs::PIPE_COMMAND;
use dht_data::commands::request::Request;
use dht_data::commands::row::{ALLOW_BUSY, Command, Handler, NO_AUTH, NOSCRIPT, PUBSUB, REPLICATED, WRITE};
use dht_data::commands::table;
use dht_data::keyspace::waiters::{Errand, Waiter};
use dht_data::protocol::errors::{Error, NOAUTH, Result};
use machine::{Blob, ConnId, CoreId};
use smallvec::SmallVec;
use state::Slot;
use state::table::EntryLocation;
use std::sync::Arc;

/// A request as it was read.
#[derive(Clone, Copy, Debug)]
pub(super) struct Parsed<'r> {
    /// The command whose name is the first word, or `None` if there is no such command.
    pub(super) command: Option<&'static Command>,
    pub(super) words: &'r [&'r [u8]],
    pub(super) blob: Option<&'r Blob>,
    /// For a command on one key, the key's slot and, if this core owns the key, its location in the hash table.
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
            tracking: session.tracking.for_requests(),
        }
    }
}

impl Dht {
    /// Returns true if the next request must stay in the input for now. The session is then blocked, and the request is read again when
    /// the session is resumed.
    #[inline]
    pub(super) fn must_postpone(
        &mut self,
        session: &mut Session,
        command: Option<&'static Command>,
        words: &[&[u8]],
    ) -> bool {
        // A client cannot wait for its requests and for the end of the pause at the same time. If it has a batch of scripts or a run
        // pending, submit that, and delay this request until it has finished. An invalid request gets its error at once.
        if (self.clients.pause.is_some() || self.clients.is_log_behind())
            && session.port != Port::Sentinel
            && let Some(Ok(command)) = command.map(|command| table::resolve(command, words))
            && let is_write = pause::is_write(session, command, words, &self.engine)
            && (self.scripts.submit_before(session, None, &mut self.engine)
                || self.run.submit_before(session, None, &mut self.engine)
                || self.clients.wait_if_paused(session, is_write)
                || self.clients.wait_if_log_is_behind(session, is_write && !command.has(PUBSUB)))
        {
            return true;
        }
        self.scripts.submit_before(session, command, &mut self.engine)
            || self.run.submit_before(session, command, &mut self.engine)
            || command.is_some_and(|command| {
                !command.has_one_key
                    && (pubsub::postpone(session, command, &self.engine)
                        || self.placement().postpone(session, command, words)
                        || postpone_wait(session, command)
                        || postpone_psync(session, command, self.node.shard.core))
            })
    }

    #[inline]
    pub(super) fn dispatch(&mut self, session: &mut Session, parsed: Parsed<'_>, cx: &mut impl DhtContext) {
        session.last_command = parsed.command;
        session.totals.requests += 1;
        match parsed.command {
            Some(command) if self.may_take_fast_path(session, command, &parsed) => {
                self.engine.stats.command_read(command);
                self.execute_on_key(session, parsed.request(command, session), parsed.key.1);
            }
            _ => {
                session.begin_request();
                if let Err(error) = self.check_and_route(session, parsed, cx) {
                    transactions::reject(session, error, &mut self.clients, &mut self.engine);
                }
                session.end_request();
                if self.engine.cluster.routes.is_some() {
                    self.placement().end_request(session);
                }
                if session.tracking.has_caching()
                    && session.exec.multi.is_none()
                    && parsed.command.is_none_or(|command| command.name != "client")
                {
                    session.tracking.set_caching(self.node.shard.core, false);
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
            && !self.engine.data.is_monitored()
            && command.takes(parsed.words.len())
            && self.check_key_length(parsed.words[1]).is_ok()
            && self.node.limits().md5_share.is_none_or(|share| share.check(parsed.words[1]).is_ok())
            && self.check_slots(session, &[slot]).is_ok()
            && self.engine.slots().serves(slot)
    }

    #[inline]
    fn check_key_length(&self, key: &[u8]) -> Result {
        let key_max = self.node.limits().key_max;
        if key.len() <= key_max { Ok(()) } else { Err(Error::key_too_long(key_max)) }
    }

    #[inline]
    fn check_slots(&self, session: &Session, slots: &[Slot]) -> Result {
        self.engine.cluster.check_slots(slots, session.port.store().is_some(), || {
            session.info.is_tls.then_some(&self.node.config.network.tls)
        })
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
        let Some(command) = parsed
            .command
            .filter(|command| !command.has(REPLICATED) || self.node.config.replication.is_some())
        else {
            if words[0] == PIPE_COMMAND
                && self.node.config.replication.is_some()
                && session.port != Port::Sentinel
            {
                return self.gateway().accept_preamble(session, &words[1..]);
            }
            // A web page can make a browser send an HTTP request to any port. Such a request must not read or change any data, so the
            // connection is closed.
            session.is_closing =
                [&b"POST"[..], b"HOST:"].iter().any(|http| words[0].eq_ignore_ascii_case(http));
            self.engine.stats.counters.unknown_commands += u64::from(!session.is_closing);
            return if session.is_closing { Ok(()) } else { Err(table::unknown_command(words)) };
        };
        let resolved = table::resolve(command, words);
        self.engine.stats.command_read(resolved.as_ref().unwrap_or(&command));
        let command = resolved.map_err(|error| {
            self.node.config.replication.as_ref().and_then(|_| explain_administration(words)).unwrap_or(error)
        })?;
        session.last_command = Some(command);
        if session.must_authenticate()
            && !command.has(NO_AUTH)
            && !sentinel::is_open(session, command, words, &self.node)
        {
            return Err(NOAUTH.into());
        }
        command.keys_of(words).try_for_each(|key| self.check_key_length(key))?;
        self.permissions().check(session, command, words, cx)?;
        // After READONLY, a client may read the foreign keys that the node holds, so that `dht export --scan` finds them.
        if let Some(share) = self.node.limits().md5_share
            && (command.has(WRITE) || !session.preferences.accepts_stale_reads)
        {
            command.keys_of(words).try_for_each(|key| share.check(key))?;
        }
        let slots: SmallVec<Slot, 16> = if command.has_one_key {
            SmallVec::from([parsed.key.0])
        } else {
            command.keys_of(words).map(Slot::of).collect()
        };
        self.check_slots(session, &slots)?;
        if command.has(PUBSUB) {
            let slots: SmallVec<Slot, 16> = command.shard_channels_of(words).map(Slot::of).collect();
            self.check_slots(session, &slots)?;
        }
        if session.is_subscribed() {
            check_subscriber(session, command)?;
        }
        self.engine.following.check_replica_allows(command)?;
        // As in Redis, PING fails together with the writes, because health checks rely on it.
        if command.name == "ping"
            && let Some(error) = super::health::disk_error(&self.engine)
        {
            return Err(error.into());
        }
        if !command.has(ALLOW_BUSY) {
            self.engine.long_script.check_busy()?;
        }
        let mut request =
            Request { slot: slots.first().copied().unwrap_or_default(), ..parsed.request(command, session) };
        session.forwarding.expect_reply_to(command);
        self.engine.stats.work.crossing += u64::from(self.engine.cluster.spans_stores(&slots));
        if matches!(command.handler, Handler::Blocking(_)) && self.engine.data.has_job_queues() {
            session.info.is_pinned = true;
        }
        if self.placement().applies_to(session, command, words) {
            let Some(command) = self.gateway().relays().route_to_shard(session, &request, cx)? else {
                return Ok(());
            };
            request.command = command;
        }
        if session.exec.multi.is_some()
            && transactions::enqueue(
                session,
                &request,
                &slots,
                &mut self.clients,
                &mut self.engine,
                &self.node,
            )?
        {
            return Ok(());
        }
        if self.engine.data.is_monitored() {
            pubsub::monitor(session, &request, &mut self.engine, self.node.limits());
        }
        match command.handler {
            Handler::Keys(_) if command.has(PUBSUB) && !self.engine.data.has_lent_stores() => {
                // A cluster client adds up the PUBSUB replies of all ports, so a core's own port reports only that core's subscribers.
                self.engine
                    .notifications()
                    .report_subscribers_of(session.port.store().map(|store| CoreId(store.0)));
                self.execute_here(session, request, None);
                self.engine.notifications().report_subscribers_of(None);
            }
            Handler::Server(_) | Handler::Container => self.execute_server_request(session, &request, cx),
            Handler::Script(name) => {
                self.scripts.start(session, request, name, &slots, &mut self.clients, &mut self.engine)
            }
            Handler::Blocking(_) if command.may_block(words) => {
                let Self { clients, engine, .. } = self;
                if let Some(waiter) = blocking::start(session, request, &slots, clients, engine) {
                    self.begin_errand(session.conn, &waiter, cx);
                    self.clients.on_blocked(session, waiter, cx);
                }
            }
            Handler::Keys(_) if slots.len() == 1 && command.keys[0].begins_with_key() => {
                self.execute_on_key(session, request, None)
            }
            Handler::Keys(_) if runs::can_include(command) && self.needs_run(session, &slots) => {
                self.run.add(session, &request, &mut self.engine)
            }
            Handler::Keys(_) | Handler::Blocking(_) if self.engine.can_execute_on(&slots) => {
                self.execute_here(session, request, None)
            }
            Handler::Stores(..)
                if session.port.store().is_none() && self.engine.begin_read_of_all_keys(command) =>
            {
                self.execute_here(session, request, None)
            }
            Handler::Keys(_) | Handler::Blocking(_) | Handler::Stores(..) => {
                // This command may change a script, a function or a user. The client's next request may run on another shard, so it must
                // wait until the change is complete.
                session.held.at_barrier |= command.has(NOSCRIPT) && self.placement().is_routed(session);
                let reply_to = session.reserve_reply();
                let router = self.engine.router(session.port.store());
                let transaction =
                    Transaction::for_command(&Request { reply_to, ..request }, self.node.shard.core, router);
                submit(session, transaction, &mut self.engine);
            }
        }
        Ok(())
    }

    /// Whether a request on several keys joins or begins a run. If its keys are on several cores, it needs a transaction anyway.
    fn needs_run(&self, session: &Session, slots: &[Slot]) -> bool {
        let Self { run, engine, .. } = self;
        let has_one_owner = || {
            slots
                .array_windows()
                .all(|[one, next]| engine.cluster.core_of(*one) == engine.cluster.core_of(*next))
        };
        run.has_begun()
            || (!engine.can_execute_on(slots)
                && !self.clients.limits.has_parallel_pipelines
                && (has_one_owner() || (session.is_pipelining() && engine.holds_notifications())))
    }

    pub(super) fn begin_errand(&mut self, client: ConnId, waiter: &Arc<Waiter>, cx: &mut impl DhtContext) {
        match waiter.condition.errand {
            None => {}
            Some(Errand::Transfer(_)) => self.key_transfers.begin(client, waiter.clone(), cx),
            Some(Errand::Poll) => self.polls.add(waiter.clone(), cx),
        }
    }

    /// Executes a request that has a single key, in `words[1]`. The key must belong to this node.
    #[inline]
    pub(super) fn execute_on_key(
        &mut self,
        session: &mut Session,
        request: Request<'_>,
        location: Option<EntryLocation>,
    ) {
        if !self.run.has_begun() && self.engine.can_execute(&request) {
            return self.execute_here(session, request, location);
        }
        self.engine.stats.command_forwarded(request.command);
        session.forwarding.on_request(request.command);
        if !self.clients.limits.has_parallel_pipelines {
            return self.run.add(session, &request, &mut self.engine);
        }
        self.engine
            .forward(&Request { reply_to: session.reserve_reply_as(request.reply_to.format), ..request });
    }

    #[inline]
    fn execute_here(&mut self, session: &mut Session, request: Request<'_>, location: Option<EntryLocation>) {
        let buffer = &mut self.clients.writer.buffer;
        let start = buffer.end();
        if self.engine.execute(&request, location, buffer) {
            let is_write = request.command.has(WRITE);
            hold_reply(session, request.reply_to.format, is_write, start, buffer, &mut self.engine);
        } else {
            self.clients.writer.keep_order(session, start);
        }
    }

    /// Checks and executes a request on the Sentinel port. `command` is the command whose name is the request's first word.
    fn execute_at_sentinel_port(
        &mut self,
        session: &mut Session,
        command: &'static Command,
        parsed: Parsed<'_>,
        cx: &mut impl DhtContext,
    ) -> Result {
        let words = parsed.words;
        let command = sentinel_port::resolve(command, words, &mut self.engine)?;
        // ROLE and INFO are open to everyone, because clients send them before they use a Sentinel.
        let describes_port = matches!(command.name, "role" | "info");
        if !(describes_port || command.has(NO_AUTH) || sentinel::is_open(session, command, words, &self.node))
        {
            if session.must_authenticate() {
                return Err(NOAUTH.into());
            }
            self.permissions().check(session, command, words, cx)?;
        }
        check_subscriber(session, command)?;
        let request = parsed.request(command, session);
        if describes_port {
            let Self { clients, engine, node, .. } = self;
            return sentinel_port::describe(session, &request, cx.now(), clients, &engine.role, node);
        }
        self.execute_server_request(session, &request, cx);
        Ok(())
    }
}
