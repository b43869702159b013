//! Executes connection commands and server commands.

use super::DhtCore;
use crate::clients::Port;
use crate::clients::session::Session;
use crate::membership::view::View;
use crate::message::DhtContext;
use crate::stats::replication;
use dht_data::commands::args::Args;
use dht_data::commands::request::Request;
use dht_data::commands::row::Handler;
use dht_data::commands::server_command::{ClientCommand, Hello, Pause, Query, ReplyMode, ServerCommand};
use dht_data::commands::stateless::write_stateless;
use dht_data::config::{REDIS_VERSION, parameters};
use dht_data::protocol::errors::{Result, shown};
use dht_data::protocol::glob_pattern;
use dht_data::protocol::reply::write_field;
use wire::resp::{Version, Writer};

impl DhtCore {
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
        if self.replication.is_some() && self.execute_routing_command(session, request.command) {
            return;
        }
        let limits = self.config.limits;
        if let Err(error) =
            parse(request.args(&limits, None)).and_then(|command| self.carry_out(session, command, cx))
        {
            self.engine.stats.failed(request.command, &error);
            let _ = self.clients.try_reply(session, |_| Err(error));
        }
        self.announce_topics();
    }

    /// Executes a command and writes its reply. On an error, the caller writes the reply.
    fn carry_out(
        &mut self,
        session: &mut Session,
        command: ServerCommand<'_>,
        cx: &mut impl DhtContext,
    ) -> Result {
        match command {
            ServerCommand::Ok => {}
            ServerCommand::NoReply => return Ok(()),
            ServerCommand::ConfigureSync(options) => session.sync_options.update(options),
            ServerCommand::Select(database) => session.database = database,
            ServerCommand::Auth(credentials) => self.authenticate(session, credentials, "AUTH", cx)?,
            ServerCommand::Quit => session.is_closing = true,
            ServerCommand::Multi => self.multi(session)?,
            ServerCommand::Discard => self.discard(session)?,
            ServerCommand::Watch(keys) => self.watch(session, keys)?,
            ServerCommand::Unwatch => self.unwatch(session),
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
            ServerCommand::Subscribe(kind, names) => return self.subscribe(session, kind, names),
            ServerCommand::Unsubscribe(kind, names) => {
                self.clients.unsubscribe(session, kind, names);
                return Ok(());
            }
            ServerCommand::Monitor => return self.begin_monitoring(session),
            ServerCommand::Ping(word) if session.is_in_subscriber_mode() => {
                return self.reply_resp(session, |writer| {
                    writer.array(2);
                    writer.bulk(b"pong");
                    writer.bulk(word.unwrap_or_default());
                });
            }
            ServerCommand::Exec => return self.exec(session, cx),
            ServerCommand::Hello(hello) => return self.hello(session, hello, cx),
            ServerCommand::Query(query) => return self.query_every_core(session, query, cx),
            ServerCommand::ChangeShards(request) => return self.change_shards(session, request, cx),
            ServerCommand::ShardStatus => return self.reply_shard_status(session),
            ServerCommand::Pause { timeout_ms, is_all } => {
                let until_ns = cx.now().nanos().saturating_add(timeout_ms.saturating_mul(1_000_000));
                return self.query_every_core(session, Query::Pause(Some(Pause { until_ns, is_all })), cx);
            }
            ServerCommand::Wait(wanted) => return self.await_acknowledgements(session, wanted, cx),
            ServerCommand::Snapshot(request) => return self.request_snapshot(session, request, cx),
            ServerCommand::Sync => return self.sync(session, cx),
            ServerCommand::Shutdown { saves } => return self.request_shutdown(session, saves, cx),
            ServerCommand::ConfigGet(args) => return self.config_get(session, args),
            ServerCommand::ConfigSet(args) => return self.config_set(session, &args.words[1..], cx),
            ServerCommand::Reset => {
                self.end_multi(session);
                self.clients.end_subscriptions(session);
                self.end_tracking(session);
                session.reset();
                session.log_out(&self.clients.users);
                return self.reply_resp(session, |writer| writer.simple("RESET"));
            }
            ServerCommand::Cluster(query) => return self.describe_cluster(session, query, cx),
            ServerCommand::Describe(_)
            | ServerCommand::Ping(_)
            | ServerCommand::Echo(_)
            | ServerCommand::Fixed(_)
            | ServerCommand::Help(_)
            | ServerCommand::Lolwut
            | ServerCommand::Time => {
                let _ = self.clients.try_reply(session, |reply| {
                    write_stateless(&command, &self.engine.names, cx.wall_time(), reply)
                });
                return Ok(());
            }
            ServerCommand::KillScript { is_function } => self.engine.kill_script(is_function)?,
            ServerCommand::Tracking(command) => return self.execute_tracking_command(session, command, cx),
            ServerCommand::FunctionStats => {
                let _ = self
                    .clients
                    .try_reply(session, |reply| self.engine.write_function_stats(&mut reply.resp()));
                return Ok(());
            }
            ServerCommand::ChangeRole(change) => return self.change_role(session, change),
            ServerCommand::Sentinel(command) => return self.execute_sentinel_command(session, command, cx),
            ServerCommand::Failover { to } => return self.fail_over(session, to, cx),
            ServerCommand::LastSave => {
                let second = self.snapshots.info.last_second as i64;
                return self.reply_resp(session, |writer| writer.integer(second));
            }
            ServerCommand::Acl(command) => return self.execute_acl_command(session, command, cx),
            ServerCommand::Client(ClientCommand::Id) => {
                let id = session.info.id as i64;
                return self.reply_resp(session, |writer| writer.integer(id));
            }
            ServerCommand::Client(ClientCommand::Info) => {
                let line = session.describe(cx.now(), self.shard.core.0);
                return self.reply_resp(session, |writer| writer.verbatim(*b"txt", line.as_bytes()));
            }
            ServerCommand::Client(ClientCommand::GetName) => {
                let name = session.info.name.clone();
                return self.reply_resp(session, |writer| {
                    if name.is_empty() { writer.null() } else { writer.bulk(&name) }
                });
            }
        }
        self.reply_resp(session, |writer| writer.ok())
    }

    /// Writes a RESP reply. Always returns `Ok`, so that a command can return the result directly.
    pub(super) fn reply_resp(
        &mut self,
        session: &mut Session,
        write: impl FnOnce(&mut Writer<'_>),
    ) -> Result {
        self.clients.reply(session, |reply| write(&mut reply.resp()));
        Ok(())
    }

    fn hello(&mut self, session: &mut Session, hello: Hello<'_>, cx: &impl DhtContext) -> Result {
        if let Some(credentials) = hello.credentials {
            self.authenticate(session, credentials, "HELLO", cx)?;
        }
        if let Some(word) = hello.unknown {
            return Err(format!("ERR Syntax error in HELLO option '{}'", shown(word)).into());
        }
        // A replicated node allows HELLO before authentication, because Sentinel clients select RESP3 without a password.
        if session.must_authenticate() && self.replication.is_none() {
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
        let is_master = self.optional_view().is_none_or(View::is_leader) && !self.engine.follows_primary();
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
        self.reply_resp(session, write)
    }

    fn config_get(&mut self, session: &mut Session, args: Args<'_>) -> Result {
        // An exact name is echoed in the client's spelling. A name that matches a pattern is shown in lower case.
        let shown_as = |name: &'static str| {
            args.from(1).find_map(|pattern| {
                let is_same = pattern.eq_ignore_ascii_case(name.as_bytes());
                let matches = glob_pattern::matches(&pattern.to_ascii_lowercase(), name.as_bytes());
                matches.then_some(if is_same { pattern } else { name.as_bytes() })
            })
        };
        let view = self.optional_view().map(|view| view.for_client(session.info.is_tls));
        let acl_file = self.acl.file.as_ref().map(|file| file.path.display().to_string());
        let wanted: Vec<(&[u8], String)> =
            parameters::all(&self.config, &self.settings, self.encoding, &self.unix_socket, &self.tls)
                .into_iter()
                .chain([("aclfile", acl_file.unwrap_or_default())])
                .chain(replication::replicaof_parameter(view.as_deref(), self.engine.primary()))
                .chain(view.iter().flat_map(|view| replication::parameters(view)))
                .filter_map(|(name, value)| shown_as(name).map(|name| (name, value)))
                .collect();
        self.reply_resp(session, |writer| {
            writer.map(wanted.len());
            for (name, value) in &wanted {
                writer.bulk(name);
                writer.bulk(value.as_bytes());
            }
        })
    }
}

/// The error for a HELLO without credentials when authentication is required.
const HELLO_NOAUTH: &str = "NOAUTH HELLO must be called with the client already authenticated, otherwise the HELLO <proto> \
    AUTH <user> <pass> option can be used to authenticate the client and select the RESP protocol version at the same \
    time";
