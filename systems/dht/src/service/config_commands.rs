//! CONFIG GET, and the choice of the subsystem that executes a CONFIG SET.

use super::dumps::Dumps;
use super::submission::submit_shard_change;
use super::{Dht, following, settings};
use crate::clients::session::Session;
use crate::config::Config;
use crate::message::DhtContext;
use crate::stats::replication;
use data_encoding::HEXLOWER;
use dht_data::acl::user::{DEFAULT, PasswordHash};
use dht_data::commands::args::Args;
use dht_data::commands::replicaof::in_config_set;
use dht_data::commands::server_command::{Query, ReplyMode};
use dht_data::commands::table::{COMMANDS, id_of};
use dht_data::config::parameters::{self, ConfigChange};
use dht_data::protocol::errors::Result;
use dht_data::protocol::glob_pattern;

const SET_USER: usize = id_of("acl|setuser");
const REPLICAOF: usize = id_of("replicaof");

impl Dht {
    /// `words` are the names and values.
    pub(super) fn config_set(
        &mut self,
        session: &mut Session,
        words: &[&[u8]],
        cx: &mut impl DhtContext,
    ) -> Result {
        if let Some(change) = in_config_set(words) {
            let change = change?;
            // `CONFIG SET replicaof` also needs the permission for REPLICAOF.
            self.permissions().check(session, &COMMANDS[REPLICAOF], &[b"replicaof", b"", b""], cx)?;
            return following::change_role(session, change, &mut self.engine);
        }
        let mut words = words.to_vec();
        let intervals = if self.dumps.is_some() { Dumps::take_intervals(&mut words)? } else { None };
        if let Some(at) = find_appendonly(&words, b"no").filter(|_| !self.is_append_only()) {
            words.drain(at..at + 2);
        }
        self.set_parameters(session, &words, cx)?;
        self.node_settings.warn_of_ignored(&words, &self.node);
        if let Some((dumps, intervals)) = self.dumps.as_mut().zip(intervals) {
            dumps.set_intervals(intervals, &mut self.engine);
        }
        if let Some(dumps) = self.dumps.as_mut().filter(|_| find_appendonly(&words, b"yes").is_some()) {
            dumps.begin_append_only(&mut self.engine);
        }
        Ok(())
    }

    /// Whether the server keeps the promises of `appendonly yes`: a killed process loses no acknowledged write, and a server in Redis's
    /// place writes the append-only files.
    pub(super) fn is_append_only(&self) -> bool {
        self.node.config.durability.survives_kill() && self.dumps.as_deref().is_none_or(Dumps::is_append_only)
    }

    fn set_parameters(&mut self, session: &mut Session, words: &[&[u8]], cx: &mut impl DhtContext) -> Result {
        let Config { settings, durability, network, .. } = &self.node.config;
        let changes = parameters::parse_changes(words, settings, *durability, network)?;
        if let Some(password) = parameters::new_password(words) {
            return self.set_default_password(session, password, changes, cx);
        }
        if self.node.config.replication.is_some() && !changes.iter().all(ConfigChange::stays_with_node) {
            return settings::store(session, words, changes, &mut self.engine, &mut self.node);
        }
        self.query_every_core(session, Query::Configure(changes), cx)
    }

    /// Executes a CONFIG SET that includes `requirepass`. An empty password lets clients use the default user without a password.
    fn set_default_password(
        &mut self,
        session: &mut Session,
        password: &[u8],
        other_changes: Vec<ConfigChange>,
        cx: &mut impl DhtContext,
    ) -> Result {
        if !other_changes.is_empty() {
            if self.node.config.replication.is_some() {
                return Err(
                    "ERR requirepass applies to all nodes, so it must be set by a CONFIG SET of its own"
                        .into(),
                );
            }
            let mode = core::mem::replace(&mut session.reply_mode, ReplyMode::Off);
            let result = self.query_every_core(session, Query::Configure(other_changes), cx);
            session.reply_mode = mode;
            result?;
        }
        let hash = format!("#{}", HEXLOWER.encode(&PasswordHash::of(password).0));
        let rule = if password.is_empty() { "nopass" } else { &hash };
        let reply_to = session.reserve_reply();
        let words = ["acl", "setuser", DEFAULT, "resetpass", rule].map(str::as_bytes);
        submit_shard_change(session, SET_USER, &words, reply_to, &mut self.engine, self.node.shard);
        Ok(())
    }

    pub(super) fn config_get(&mut self, session: &mut Session, args: Args<'_>) -> Result {
        let patterns: Vec<_> = args.from(1).map(|pattern| (pattern, pattern.to_ascii_lowercase())).collect();
        // An exact name is echoed in the client's spelling. A name that matches a pattern is shown in lower case.
        let shown_as = |name: &'static str| {
            let (pattern, lowercase) =
                patterns.iter().find(|(_, lowercase)| glob_pattern::matches(lowercase, name.as_bytes()))?;
            Some(if lowercase == name.as_bytes() { *pattern } else { name.as_bytes() })
        };
        let view = self.engine.role.optional_view().map(|view| view.for_client(session.info.is_tls));
        let Config { settings, acl, host, .. } = &self.node.config;
        let acl_file = acl.file.as_ref().map(|file| file.path.display().to_string());
        let mut wanted: Vec<(&[u8], String)> = self
            .node
            .parameters(settings)
            .into_iter()
            .filter(|(name, _)| *name != "appendonly" && (*name != "save" || self.dumps.is_none()))
            .chain([("appendonly", if self.is_append_only() { "yes" } else { "no" }.to_owned())])
            .chain(host.data_directory.clone().filter(|_| self.dumps.is_none()).map(|path| ("dir", path)))
            .chain(self.dumps.iter().flat_map(|dumps| dumps.parameters()))
            .chain([("aclfile", acl_file.unwrap_or_default())])
            .chain(replication::replicaof_parameter(
                view.as_deref(),
                self.engine.common.upstream.primary.as_ref(),
            ))
            .chain(view.iter().flat_map(|view| replication::parameters(view)))
            .filter_map(|(name, value)| shown_as(name).map(|name| (name, value)))
            .collect();
        // A harmless setting is also found by its exact old name. If the server has reported a value in effect above, that value stands.
        let by_pattern = settings.harmless.all().filter_map(|(name, value)| Some((shown_as(name)?, value)));
        let by_name =
            args.from(1).filter_map(|name| Some((name, settings.harmless.get(str::from_utf8(name).ok()?)?)));
        for (name, value) in by_pattern.chain(by_name) {
            if !wanted.iter().any(|(known, _)| known.eq_ignore_ascii_case(name)) {
                wanted.push((name, value.to_owned()));
            }
        }
        self.clients.reply_resp(session, |writer| {
            writer.map(wanted.len());
            for (name, value) in &wanted {
                writer.bulk(name);
                writer.bulk(value.as_bytes());
            }
        })
    }
}

/// Returns the position of `appendonly VALUE` among the names and values of a CONFIG SET.
fn find_appendonly(words: &[&[u8]], wanted: &[u8]) -> Option<usize> {
    let is_wanted = |[name, value]: &[&[u8]; 2]| {
        name.eq_ignore_ascii_case(b"appendonly") && value.eq_ignore_ascii_case(wanted)
    };
    words.as_chunks().0.iter().position(is_wanted).map(|pair| 2 * pair)
}
