//! Executes connection commands and server commands.

use super::dumps::Dumps;
use super::queries::Asker;
use super::submission::refuse;
use super::{
    Dht, acknowledgements, acl_commands, cluster_commands, following, pubsub, sentinel, transactions,
};
use crate::clients::Port;
use crate::clients::session::Session;
use crate::execution::outbox::DumpRequest;
use crate::membership::view::View;
use crate::message::DhtContext;
use dht_data::commands::request::{Decoded, Request};
use dht_data::commands::row::Handler;
use dht_data::commands::server_command::{
    ClientCommand, Hello, Pause, Query, ReplyMode, ServerCommand, SnapshotRequest,
};
use dht_data::commands::stateless::write_stateless;
use dht_data::commands::tracking::TrackingCommand;
use dht_data::config::REDIS_VERSION;
use dht_data::keyspace::directory::TopicKind;
use dht_data::protocol::errors::{Result, shown};
use dht_data::protocol::reply::write_field;
use wire::resp::{Version, Writer};

impl Dht {
    pub(super) fn execute_server_request(
        &mut self,
        session: &mut Session,
        request: &Request<'_>,
        cx: &mut impl DhtContext,
    ) {
        let Handler::Server(parse) = request.command.handler else {
            unreachable!("a container has been resolved")
        };
        session.info.note_command(request.command);
        let selects_foreign_keys = self.node.limits().md5_share.is_some()
            && matches!(request.command.name, "readonly" | "readwrite");
        if (self.node.config.replication.is_some() || selects_foreign_keys)
            && self.gateway().execute_routing_command(session, request.command)
        {
            return;
        }
        let limits = self.node.config.settings.limits;
        if let Err(error) =
            parse(request.args(&limits, None)).and_then(|command| self.carry_out(session, command, cx))
        {
            self.engine.stats.failed(request.command, &error);
            let _ = self.clients.try_reply(session, |_| Err(error));
        }
        pubsub::announce_topics(&mut self.clients, &mut self.engine);
    }

    fn shut_down(&mut self, session: &mut Session, saves: Option<bool>, cx: &mut impl DhtContext) -> Result {
        let terminate = self.node.config.hooks.terminate.ok_or("ERR SHUTDOWN is disabled on this server")?;
        session.awaits_exit = self.dumps.is_some();
        if saves == Some(true) {
            return self.save(session, SnapshotRequest::Shutdown, cx);
        }
        self.engine.outbox.request_dump(DumpRequest::Shutdown { is_nosave: saves.is_some() });
        self.shutdown.on_requested(session, saves.is_none(), &mut self.clients);
        terminate();
        Ok(())
    }

    /// In Redis's place, SAVE and BGSAVE write a dump instead of a snapshot.
    fn save(&mut self, session: &mut Session, request: SnapshotRequest, cx: &mut impl DhtContext) -> Result {
        match (&self.dumps, request) {
            (None, _) => {}
            (Some(_), SnapshotRequest::BgRewriteAof) => self.engine.outbox.request_dump(DumpRequest::Rewrite),
            (Some(_), _) => {
                Dumps::request(session, request, &mut self.engine);
                return Ok(());
            }
        }
        self.snapshots.request(session, request, &self.node.config, cx)
    }

    /// Executes a command and writes its reply. On an error, the caller writes the reply.
    fn carry_out(
        &mut self,
        session: &mut Session,
        command: ServerCommand<'_>,
        cx: &mut impl DhtContext,
    ) -> Result {
        let Self { clients, engine, node, .. } = self;
        match command {
            ServerCommand::Ok => {}
            ServerCommand::NoReply => return Ok(()),
            ServerCommand::ConfigureSync(options) => session.info.sync_options.update(*options),
            ServerCommand::Acknowledge(offsets) => {
                self.replicas.on_acknowledgement(session.conn, offsets);
                return Ok(());
            }
            ServerCommand::Psync(id, offset) => {
                return self.replicas.psync(session, (id, offset), self.shutdown, clients, engine, cx);
            }
            ServerCommand::Select(database) => session.database = database,
            ServerCommand::Auth(credentials) => {
                self.permissions().authenticate(session, credentials, "AUTH", cx)?
            }
            ServerCommand::Quit => session.is_closing = true,
            ServerCommand::Multi => transactions::multi(session, engine)?,
            ServerCommand::Discard => transactions::discard(session, clients, engine)?,
            ServerCommand::Watch(keys) => transactions::watch(session, keys, engine)?,
            ServerCommand::Unwatch => transactions::unwatch(session, engine),
            ServerCommand::Client(ClientCommand::SetName(name)) => session.info.name = name.into(),
            ServerCommand::Client(ClientCommand::SetLibrary(name)) => session.info.library = name.into(),
            ServerCommand::Client(ClientCommand::SetLibraryVersion(version)) => {
                session.info.library_version = version.into()
            }
            ServerCommand::SetReplyMode(ReplyMode::SkipNext) if session.reply_mode == ReplyMode::Off => {}
            ServerCommand::SetReplyMode(mode) => {
                session.reply_mode = mode;
                if mode != ReplyMode::On {
                    return Ok(());
                }
            }
            ServerCommand::Subscribe(TopicKind::ShardChannel, _) if session.held.by_transaction => {
                return Err("ERR SSUBSCRIBE isn't allowed for a DENY BLOCKING client".into());
            }
            ServerCommand::Subscribe(kind, names) => return clients.subscribe(session, kind, names),
            ServerCommand::Unsubscribe(kind, names) => {
                clients.unsubscribe(session, kind, names);
                return Ok(());
            }
            ServerCommand::Monitor => return pubsub::begin_monitoring(session, clients),
            ServerCommand::Ping(word) if session.is_in_subscriber_mode() => {
                return clients.reply_resp(session, |writer| {
                    writer.array(2);
                    writer.bulk(b"pong");
                    writer.bulk(word.unwrap_or_default());
                });
            }
            ServerCommand::Exec => return self.exec(session, cx),
            ServerCommand::Hello(hello) => return self.hello(session, hello, cx),
            ServerCommand::Query(query) => return self.query_every_core(session, query, cx),
            ServerCommand::ChangeShards(request) => {
                return self.queries.change_shards(session, request, engine, node, cx);
            }
            ServerCommand::ShardStatus => {
                let json = cluster_commands::shard_status(engine, node)?;
                return clients.reply_resp(session, |writer| writer.bulk(json.as_bytes()));
            }
            ServerCommand::Pause { timeout_ms, is_all } => {
                let until_ns = cx.now().nanos().saturating_add(timeout_ms.saturating_mul(1_000_000));
                return self.query_every_core(session, Query::Pause(Some(Pause { until_ns, is_all })), cx);
            }
            ServerCommand::Wait(wanted) => {
                return acknowledgements::wait(session, wanted, clients, engine, &node.config, cx);
            }
            ServerCommand::Snapshot(request) => return self.save(session, request, cx),
            ServerCommand::Sync => return self.exports.sync(session, self.shutdown, engine, cx),
            ServerCommand::Shutdown { saves } => return self.shut_down(session, saves, cx),
            ServerCommand::ConfigGet(args) => return self.config_get(session, args),
            ServerCommand::ConfigSet(args) => return self.config_set(session, &args.words[1..], cx),
            ServerCommand::Reset => {
                transactions::end_multi(session, clients, engine);
                clients.end_subscriptions(session);
                self.trackers().end(session);
                session.reset();
                session.log_out(&self.clients.users);
                return self.clients.reply_resp(session, |writer| writer.simple("RESET"));
            }
            ServerCommand::Cluster(query) => {
                return cluster_commands::describe(session, query, clients, engine, node, cx);
            }
            ServerCommand::Describe(_)
            | ServerCommand::Ping(_)
            | ServerCommand::Echo(_)
            | ServerCommand::Fixed(_)
            | ServerCommand::Help(_)
            | ServerCommand::Lolwut
            | ServerCommand::Time => {
                let result = clients.try_reply(session, |reply| {
                    write_stateless(&command, &engine.names, cx.wall_time(), reply)
                });
                result.err().inspect(|error| engine.stats.error(error));
                return Ok(());
            }
            ServerCommand::KillScript { is_function } => engine.long_script.kill(is_function)?,
            ServerCommand::Tracking(command) => return self.track(session, command, cx),
            ServerCommand::FunctionStats => {
                let _ = clients.try_reply(session, |reply| {
                    engine.long_script.write_function_stats(&engine.data, &engine.common, &mut reply.resp())
                });
                return Ok(());
            }
            ServerCommand::ChangeRole(change) => return following::change_role(session, change, engine),
            ServerCommand::Sentinel(command) => {
                let query = sentinel::execute(session, command, clients, &engine.role, node)?;
                return query.map_or(Ok(()), |query| self.query_every_core(session, query, cx));
            }
            ServerCommand::Failover { to } => {
                let query = sentinel::failover_query(to, &engine.role)?;
                return self.query_every_core(session, query, cx);
            }
            ServerCommand::LastSave => {
                let dumps = self.dumps.as_ref().map(|dumps| dumps.info(cx.now()));
                let second = dumps.unwrap_or(self.snapshots.status.info(cx.now())).last_second as i64;
                return clients.reply_resp(session, |writer| writer.integer(second));
            }
            ServerCommand::Acl(command) => {
                return acl_commands::execute(session, command, clients, engine, node, cx);
            }
            ServerCommand::Client(ClientCommand::Id) => {
                let id = session.info.id as i64;
                return clients.reply_resp(session, |writer| writer.integer(id));
            }
            ServerCommand::Client(ClientCommand::Info) => {
                let line = session.describe(cx.now(), node.shard.core.0);
                return clients.reply_resp(session, |writer| writer.verbatim(*b"txt", line.as_bytes()));
            }
            ServerCommand::Client(ClientCommand::GetName) => {
                let name = session.info.name.clone();
                return clients.reply_resp(session, |writer| {
                    if name.is_empty() { writer.null() } else { writer.bulk(&name) }
                });
            }
        }
        self.clients.reply_resp(session, |writer| writer.ok())
    }

    fn track(&mut self, session: &mut Session, command: TrackingCommand, cx: &mut impl DhtContext) -> Result {
        let target = if let TrackingCommand::Configure(options) = &command { options.redirect } else { None };
        match (command, target) {
            (TrackingCommand::Configure(options), Some(id)) => {
                session.held.at_barrier = true;
                let asker = Asker::Tracker(session.reserve_reply(), options);
                self.queries.ask(asker, Query::FindClient(id), &self.node, cx);
                Ok(())
            }
            (command, _) => self.trackers().execute(session, command),
        }
    }

    fn hello(&mut self, session: &mut Session, hello: Hello<'_>, cx: &impl DhtContext) -> Result {
        if let Some(credentials) = hello.credentials {
            self.permissions().authenticate(session, credentials, "HELLO", cx)?;
        }
        if let Some(word) = hello.unknown {
            return Err(format!("ERR Syntax error in HELLO option '{}'", shown(word)).into());
        }
        // A replicated node allows HELLO before authentication, because Sentinel clients select RESP3 without a password.
        if session.must_authenticate() && self.node.config.replication.is_none() {
            return Err(HELLO_NOAUTH.into());
        }
        if let Some(name) = hello.name {
            session.info.name = name.into();
        }
        if let Some(version) = hello.version {
            session.set_version(version);
        }
        let id = session.info.id as i64;
        let proto = match session.version() {
            Version::Two => 2,
            Version::Three => 3,
        };
        let is_sentinel = session.port == Port::Sentinel;
        let mode = if is_sentinel {
            "sentinel"
        } else if session.port.store().is_some() || session.routing.is_cluster_client {
            "cluster"
        } else {
            "standalone"
        };
        let is_master = self.engine.role.optional_view().is_none_or(View::is_leader)
            && !self.engine.following.follows_primary();
        let role = if is_master { "master" } else { "replica" };
        let write = |writer: &mut Writer<'_>| {
            writer.map(if is_sentinel { 6 } else { 7 });
            write_field(writer, "server", "redis");
            write_field(writer, "version", REDIS_VERSION);
            writer.bulk(b"proto");
            writer.integer(proto);
            writer.bulk(b"id");
            writer.integer(id);
            write_field(writer, "mode", mode);
            if !is_sentinel {
                write_field(writer, "role", role);
            }
            writer.bulk(b"modules");
            writer.array(0);
        };
        self.clients.reply_resp(session, write)
    }

    fn exec(&mut self, session: &mut Session, cx: &mut impl DhtContext) -> Result {
        let allowed = self.permissions().check_queued(session, cx);
        if let Err(error) = allowed.and_then(|()| following::check_queued_role_change(session, &self.engine))
        {
            transactions::end_multi(session, &mut self.clients, &mut self.engine);
            return Err(error.aborts_exec());
        }
        let multi = transactions::take(session, &mut self.clients, &mut self.engine)
            .ok_or("ERR EXEC without MULTI")?;
        if multi.has_failed {
            transactions::unwatch(session, &mut self.engine);
            return Err(multi
                .forwarded_abort
                .unwrap_or_else(|| "EXECABORT Transaction discarded because of previous errors.".into()));
        }
        if self.placement().is_routed(session) {
            let is_handled = self.gateway().relays().route_transaction(session, &multi.queued.requests, cx);
            if is_handled != Ok(false) {
                transactions::unwatch(session, &mut self.engine);
                return is_handled.map(drop);
            }
        }
        transactions::execute(session, *multi, &mut self.clients, &mut self.engine);
        Ok(())
    }

    /// Executes the next connection or server command that the client's EXEC has deferred.
    pub(super) fn execute_next_deferred(&mut self, session: &mut Session, cx: &mut impl DhtContext) {
        let Some(mut deferred) = session.exec.deferred.take() else { return };
        let mut words = Vec::new();
        if let Some(decoded) = Decoded::next(&deferred.requests, &mut deferred.position, &mut words) {
            let request = decoded.request(&words);
            // The user's permissions may have changed since EXEC was read.
            match self.permissions().check(session, request.command, request.words, cx) {
                Ok(()) => self.execute_server_request(session, &request, cx),
                Err(error) => refuse(session, error, &mut self.clients, &mut self.engine),
            }
        }
        session.exec.deferred = Some(deferred);
    }
}

/// The error for a HELLO without credentials when authentication is required.
const HELLO_NOAUTH: &str = "NOAUTH HELLO must be called with the client already authenticated, otherwise the HELLO <proto> \
    AUTH <user> <pass> option can be used to authenticate the client and select the RESP protocol version at the same \
    time";
