//! Commands that this core answers from what it knows of the connection and itself: PING, AUTH, HELLO, CLIENT and their
//! like.

use super::Dht;
use crate::clients::auth::DEFAULT;
use crate::clients::session::{ReplyMode, Session};
use crate::commands::connection::{ClientCommand, Credentials, Hello};
use crate::commands::describe::describe;
use crate::commands::{FixedReply, LocalCommand, TransactionCommand, Words, shown};
use crate::config::{REDIS_VERSION, parameters};
use crate::keyspace::glob_pattern;
use crate::message::{CoreQuery, DhtContext};
use crate::multi_core::combined_reply::Combine;
use crate::persistence::snapshot::SnapshotRequest;
use crate::protocol::errors::{RequestError, WRONGPASS};
use crate::protocol::reply::write_field;
use machine::WallTime;
use wire::resp::{Version, Writer};

impl Dht {
    pub(super) fn execute_local(
        &mut self,
        session: &mut Session,
        command: LocalCommand<'_>,
        cx: &mut impl DhtContext,
    ) {
        match command {
            LocalCommand::Ping(None) => self.reply_resp(session, |writer| writer.simple("PONG"), cx),
            LocalCommand::Ping(Some(word)) | LocalCommand::Echo(word) => {
                self.reply_resp(session, |writer| writer.bulk(word), cx);
            }
            LocalCommand::Select(database) => {
                session.database = database;
                self.reply_resp(session, |writer| writer.ok(), cx);
            }
            LocalCommand::Ok => self.reply_resp(session, |writer| writer.ok(), cx),
            LocalCommand::Hello(hello) => self.hello(session, hello, cx),
            LocalCommand::Auth(credentials) => match self.authenticate(session, credentials) {
                Ok(()) => self.reply_resp(session, |writer| writer.ok(), cx),
                Err(error) => self.refuse(session, &error, cx),
            },
            LocalCommand::Cluster(query) => {
                let (is_at_core_port, version) = (session.is_at_core_port, session.version());
                let host = session.info.listener.map(|at| at.ip());
                let reply = self.cluster.reply(query, &self.config, is_at_core_port, host, version);
                self.clients.reply(session, reply, session.format(), cx);
            }
            LocalCommand::Fixed(reply) => self.reply_resp(session, |writer| write_fixed(reply, writer), cx),
            LocalCommand::SetReplyMode(ReplyMode::SkipNext) if session.reply_mode == ReplyMode::Off => {}
            LocalCommand::SetReplyMode(mode) => {
                session.reply_mode = mode;
                if mode == ReplyMode::On {
                    self.reply_resp(session, |writer| writer.ok(), cx);
                }
            }
            LocalCommand::TrackingInfo => self.reply_resp(session, write_tracking_info, cx),
            LocalCommand::Role => self.reply_resp(session, write_role, cx),
            LocalCommand::WhoAmI => {
                let user = session.info.user.clone();
                self.reply_resp(session, |writer| writer.bulk(user.as_bytes()), cx);
            }
            LocalCommand::LastSave => {
                let second = self.keyspace.store.snapshots.info.last_second as i64;
                self.reply_resp(session, |writer| writer.integer(second), cx);
            }
            LocalCommand::Shutdown { saves } => self.shut_down_for(session, saves, cx),
            LocalCommand::Snapshot(request) => self.snapshot_for(session, request, cx),
            LocalCommand::Quit => {
                self.reply_resp(session, |writer| writer.ok(), cx);
                session.is_closing = true;
            }
            LocalCommand::Reset => {
                session.reset(!self.config.users.is_open());
                self.reply_resp(session, |writer| writer.simple("RESET"), cx);
            }
            LocalCommand::Client(command) => self.client(session, command, cx),
            LocalCommand::Transaction(command) => self.transaction(session, command, cx),
            LocalCommand::Describe(words) => self.reply_resp(session, |writer| describe(words, writer), cx),
            LocalCommand::ConfigGet(words) => self.config_get(session, words, cx),
            LocalCommand::ConfigSet(words) => self.config_set(session, words, cx),
            LocalCommand::Help(lines) => {
                let write = |writer: &mut Writer<'_>| {
                    writer.array(lines.len());
                    lines.iter().for_each(|line| writer.simple(line));
                };
                self.reply_resp(session, write, cx);
            }
            LocalCommand::Time => {
                let now = cx.wall_time();
                self.reply_resp(session, |writer| write_time(now, writer), cx);
            }
        }
    }

    /// SHUTDOWN. The client gets no reply: its connection ends with the process.
    fn shut_down_for(&mut self, session: &mut Session, saves: Option<bool>, cx: &mut impl DhtContext) {
        let Some(terminate) = self.config.terminate else {
            return self.refuse(session, &"ERR this server is ended by who runs it".into(), cx);
        };
        self.is_nosave = saves == Some(false);
        if saves == Some(true) {
            return self.snapshot_for(session, SnapshotRequest::Shutdown, cx);
        }
        let by = session.reserve_reply(session.format());
        self.clients.shutdown_requested(session, by);
        terminate();
    }

    /// Checks credentials. Without users, the default user may give any password, but AUTH with a password alone is an
    /// error.
    fn authenticate(&self, session: &mut Session, credentials: Credentials<'_>) -> Result<(), RequestError> {
        let users = &self.config.users;
        let name = credentials.user.unwrap_or(DEFAULT.as_bytes());
        if users.is_open() && credentials.user.is_none() {
            return Err(
                "ERR AUTH <password> called without any password configured for the default user. Are you sure your \
                 configuration is correct?"
                    .into(),
            );
        }
        let is_known =
            (users.is_open() && name == DEFAULT.as_bytes()) || users.check(name, credentials.secret);
        if !is_known {
            return Err(WRONGPASS.into());
        }
        session.authenticated(&String::from_utf8_lossy(name));
        Ok(())
    }

    fn hello(&mut self, session: &mut Session, hello: Hello<'_>, cx: &mut impl DhtContext) {
        if let Some(credentials) = hello.credentials
            && let Err(error) = self.authenticate(session, credentials)
        {
            return self.refuse(session, &error, cx);
        }
        if let Some(word) = hello.unknown {
            let text = format!("ERR Syntax error in HELLO option '{}'", shown(word));
            return self.refuse(session, &text.into(), cx);
        }
        if session.must_authenticate {
            return self.refuse(session, &HELLO_NOAUTH.into(), cx);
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
        let mode = if session.is_at_core_port { "cluster" } else { "standalone" };
        let write = |writer: &mut Writer<'_>| {
            writer.map(7);
            write_field(writer, "server", "redis");
            write_field(writer, "version", REDIS_VERSION);
            writer.bulk(b"proto");
            writer.integer(proto);
            writer.bulk(b"id");
            writer.integer(id);
            write_field(writer, "mode", mode);
            write_field(writer, "role", "master");
            writer.bulk(b"modules");
            writer.array(0);
        };
        self.reply_resp(session, write, cx);
    }

    fn client(&mut self, session: &mut Session, command: ClientCommand<'_>, cx: &mut impl DhtContext) {
        match command {
            ClientCommand::Id => {
                let id = session.info.id as i64;
                return self.reply_resp(session, |writer| writer.integer(id), cx);
            }
            ClientCommand::Info => {
                let line = session.describe(cx.now(), self.shard.core.0);
                return self.reply_resp(session, |writer| writer.verbatim(*b"txt", line.as_bytes()), cx);
            }
            ClientCommand::GetName => {
                let name = session.info.name.clone();
                let write = |writer: &mut Writer<'_>| match &*name {
                    [] => writer.null(),
                    name => writer.bulk(name),
                };
                return self.reply_resp(session, write, cx);
            }
            ClientCommand::SetName(name) => session.info.name = name.into(),
            ClientCommand::SetLibrary(name) => session.info.library = name.into(),
            ClientCommand::SetLibraryVersion(version) => session.info.library_version = version.into(),
        }
        self.reply_resp(session, |writer| writer.ok(), cx);
    }

    fn transaction(&mut self, session: &mut Session, command: TransactionCommand, cx: &mut impl DhtContext) {
        let has_begun = session.queued.is_some();
        let error = match command {
            TransactionCommand::Multi => has_begun.then_some("ERR MULTI calls can not be nested"),
            TransactionCommand::Exec if has_begun => Some(NO_TRANSACTIONS),
            TransactionCommand::Exec => Some("ERR EXEC without MULTI"),
            TransactionCommand::Discard => (!has_begun).then_some("ERR DISCARD without MULTI"),
            TransactionCommand::Watch => has_begun.then_some("ERR WATCH inside MULTI is not allowed"),
        };
        match command {
            TransactionCommand::Multi => session.queued = session.queued.or(Some(0)),
            TransactionCommand::Exec | TransactionCommand::Discard => session.queued = None,
            TransactionCommand::Watch => {}
        }
        match error {
            Some(error) => self.refuse(session, &error.into(), cx),
            None => self.reply_resp(session, |writer| writer.ok(), cx),
        }
    }

    /// CONFIG SET applies all changes on all cores, or none.
    fn config_set(&mut self, session: &mut Session, words: Words<'_>, cx: &mut impl DhtContext) {
        match parameters::parse_changes(&words.from(1).collect::<Vec<_>>(), &self.config) {
            Ok(changes) => self.query_every_core(session, CoreQuery::Configure(changes), Combine::Ok, cx),
            Err(error) => self.refuse(session, &error, cx),
        }
    }

    fn config_get(&mut self, session: &mut Session, words: Words<'_>, cx: &mut impl DhtContext) {
        // A name is shown as it was typed, one that matches a pattern as it is.
        let shown_as = |name: &'static str| {
            words.from(1).find_map(|pattern| {
                let is_same = pattern.eq_ignore_ascii_case(name.as_bytes());
                let matches = glob_pattern::matches(&pattern.to_ascii_lowercase(), name.as_bytes());
                matches.then_some(if is_same { pattern } else { name.as_bytes() })
            })
        };
        let wanted: Vec<(&[u8], String)> = parameters::all(&self.config, &self.unix_socket)
            .into_iter()
            .filter_map(|(name, value)| shown_as(name).map(|name| (name, value)))
            .collect();
        let write = |writer: &mut Writer<'_>| {
            writer.map(wanted.len());
            for (name, value) in &wanted {
                writer.bulk(name);
                writer.bulk(value.as_bytes());
            }
        };
        self.reply_resp(session, write, cx);
    }
}

/// To every EXEC.
const NO_TRANSACTIONS: &str =
    "EXECABORT Transaction discarded: this server has no transactions, and nothing of it was done";

/// To a HELLO without credentials, where they are needed.
const HELLO_NOAUTH: &str = "NOAUTH HELLO must be called with the client already authenticated, otherwise the HELLO <proto> \
    AUTH <user> <pass> option can be used to authenticate the client and select the RESP protocol version at the same \
    time";

fn write_fixed(reply: FixedReply, writer: &mut Writer<'_>) {
    match reply {
        FixedReply::Integer(number) => writer.integer(number),
        FixedReply::Text(text) => writer.verbatim(*b"txt", text.as_bytes()),
        FixedReply::EmptyArray => writer.array(0),
        FixedReply::EmptyMap => writer.map(0),
    }
}

/// CLIENT TRACKINGINFO: clients get no messages about changes.
fn write_tracking_info(writer: &mut Writer<'_>) {
    writer.map(3);
    writer.bulk(b"flags");
    writer.set(1);
    writer.bulk(b"off");
    writer.bulk(b"redirect");
    writer.integer(-1);
    writer.bulk(b"prefixes");
    writer.array(0);
}

/// ROLE: a master without replicas.
fn write_role(writer: &mut Writer<'_>) {
    writer.array(3);
    writer.bulk(b"master");
    writer.integer(0);
    writer.array(0);
}

/// Seconds since 1970, and the microseconds of this one.
fn write_time(now: WallTime, writer: &mut Writer<'_>) {
    let micros = now.micros();
    writer.array(2);
    for number in [micros / 1_000_000, micros % 1_000_000] {
        writer.bulk(itoa::Buffer::new().format(number).as_bytes());
    }
}
