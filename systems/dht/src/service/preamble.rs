//! The preamble of a pipe, which is the hidden command `DHT.PIPE`. A follower sends it to the leader to describe one of its clients. The
//! leader then treats the pipe as if it were that client's own connection.
//!
//! `DHT.PIPE token member address login database protocol name library version` is the first request of a pipe, and gets `+OK`. The
//! follower sends it again when the client has changed a setting, but a repeated preamble gets no reply. No more words can be added to this
//! request, because it already has the maximum number that a connection may send before AUTH. The short form `DHT.PIPE token` asks the
//! leader to end the pipe after its last reply.
//!
//! `login` is the client's user name, a NUL, and the hash of its password. The leader checks the hash, because the users of a follower may
//! be out of date. A follower that runs a version without ACLs sends only the name.
//!
//! A [pipe to a shard](crate::clients::relay) begins in the same way, but `member` is the opening node's *disk ID*, the random number that
//! identifies its data directory. That node may not know the shard's current term, so the token of such a pipe does not depend on the term.
//! Such a token never expires, so it is accepted only together with a password hash.

use super::DhtCore;
use crate::clients::pipe::Origin;
use crate::clients::relay::Settings;
use crate::clients::session::Session;
use crate::cluster::shard_protocol::Control;
use crate::membership::view::View;
use dht_data::acl::user::{PasswordHash, User, hexadecimal};
use dht_data::commands::needs::PIPE_COMMAND;
use dht_data::protocol::errors::{Error, Result};
use dht_data::protocol::reply_counter::Farewell;
use dht_data::sharding::ShardId;
use machine::Address;
use std::sync::Arc;
use wire::cluster_auth::{CHALLENGE, End, Key, PROOF};
use wire::link::Hello;
use wire::resp::{Version, Writer};

pub(super) const ACCEPTED: &[u8] = b"+OK\r\n";

/// The token of a pipe to a shard is computed from this value instead of the real term.
const ANY_TERM: u64 = u64::MAX;

const REFUSED: Error = Error::new("ERR this node is not the leader for which the token was made");

/// Proves that its sender knows the cluster key. It is valid for one term of one cluster.
#[derive(Clone, Copy, Default)]
pub(super) struct Token([u8; PROOF]);

impl Token {
    pub(super) fn new(key: &Key, view: &View) -> Self {
        Self::for_term(key, view.cluster, view.term)
    }

    fn for_term(key: &Key, cluster: u64, term: u64) -> Self {
        let hello = Self::subject(cluster, term);
        Self(key.proof(End::Dialler, &hello, &hello))
    }

    /// Whether `token` was made for this term with a key that `key` accepts.
    fn is_valid(token: &[u8], key: &Key, cluster: u64, term: u64) -> bool {
        let hello = Self::subject(cluster, term);
        token.try_into().is_ok_and(|proof| key.is_proved(End::Dialler, &hello, &hello, proof))
    }

    /// Returns the message of which a token is the proof.
    fn subject(cluster: u64, term: u64) -> Hello<'static> {
        let mut challenge = [0; CHALLENGE];
        challenge[..8].copy_from_slice(&cluster.to_le_bytes());
        challenge[8..16].copy_from_slice(&term.to_le_bytes());
        // Links between nodes never use the system name `dht-pipe`, so their handshakes never reveal a token.
        Hello { system: "dht-pipe", version: 1, node: 0, core: 0, challenge: Some(challenge) }
    }

    pub(super) fn bytes(&self) -> &[u8] {
        &self.0
    }

    /// Returns the preamble that describes `session`. `member` is the ID of the node to which the client is connected.
    pub(super) fn preamble(&self, member: u16, session: &Session) -> Vec<u8> {
        let protocol =
            if session.is_framed() { b"framed" } else { protocol_word(session, session.version()) };
        self.describe(&member.to_le_bytes(), session, session.database, protocol)
    }

    /// Like [`preamble`](Self::preamble), for a pipe to a shard from the node with this disk ID.
    pub(super) fn shard_preamble(&self, disk: u64, session: &Session, settings: Settings) -> Vec<u8> {
        self.describe(
            &disk.to_le_bytes(),
            session,
            settings.database,
            protocol_word(session, settings.version),
        )
    }

    fn describe(&self, member: &[u8], session: &Session, database: u8, protocol: &[u8]) -> Vec<u8> {
        let info = &session.info;
        self.request(&[
            member,
            info.address.to_string().as_bytes(),
            format!("{}\0{}", info.user.name, hexadecimal(&info.password.0)).as_bytes(),
            &[database],
            protocol,
            &info.name,
            &info.library,
            &info.library_version,
        ])
    }

    /// Returns the request that ends a pipe.
    pub(super) fn end_request(&self) -> Vec<u8> {
        self.request(&[])
    }

    fn request(&self, settings: &[&[u8]]) -> Vec<u8> {
        let mut bytes = Vec::new();
        let mut writer = Writer::new(&mut bytes, Version::Two);
        writer.array(2 + settings.len());
        [PIPE_COMMAND, &self.0].iter().chain(settings).for_each(|word| writer.bulk(word));
        bytes
    }
}

/// Returns the version of RESP, followed by `c` for a cluster client.
fn protocol_word(session: &Session, version: Version) -> &'static [u8] {
    let word = if version == Version::Three { b"3c" } else { b"2c" };
    &word[..1 + usize::from(session.routing.is_cluster_client)]
}

impl core::fmt::Debug for Token {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        f.write_str("Token")
    }
}

impl DhtCore {
    fn cluster_key(&self) -> &Key {
        &self.replication.as_ref().expect("only a replicated node has pipes").key
    }

    pub(super) fn accepts_token(&self, token: &[u8]) -> bool {
        let view = self.view();
        view.is_leader() && Token::is_valid(token, self.cluster_key(), view.cluster, view.term)
    }

    fn group_of(&self, shard: ShardId) -> u64 {
        self.routes().topology.state(shard).map_or(0, |state| state.group)
    }

    pub(super) fn shard_token(&self, shard: ShardId) -> Token {
        Token::for_term(self.cluster_key(), self.group_of(shard), ANY_TERM)
    }

    pub(super) fn accepts_shard_token(&self, token: &[u8]) -> bool {
        let routes = self.engine.cluster.routes.as_ref();
        self.view().is_leader()
            && routes.is_some_and(|routes| {
                Token::is_valid(token, self.cluster_key(), self.group_of(routes.own), ANY_TERM)
            })
    }

    fn execute_control(&mut self, session: &mut Session, control: Control) -> Result {
        match control {
            Control::Resume => session.routing.declined.clear(),
            Control::Unwatch => self.unwatch(session),
            Control::Multi => self.multi(session)?,
            Control::Digest => {
                let digest = self.served_digest();
                self.clients.reply(session, |reply| reply.integer(digest));
            }
        }
        Ok(())
    }

    /// Executes the hidden command on the leader. `words` are the arguments after the command name.
    pub(super) fn accept_preamble(&mut self, session: &mut Session, words: &[&[u8]]) -> Result {
        if let Some(control) = session.routing.entry_node.and(Control::parse(words)) {
            return self.execute_control(session, control);
        }
        let (token, settings) = words.split_first().ok_or(REFUSED)?;
        let entry_node = settings.first().and_then(|disk| (*disk).try_into().ok()).map(u64::from_le_bytes);
        let is_accepted =
            if entry_node.is_some() { self.accepts_shard_token(token) } else { self.accepts_token(token) };
        if !is_accepted && session.routing.entry_node.is_some() {
            // End the pipe instead of replying. A repeated preamble has no reply, so an error would be mistaken for the reply to the next
            // request, and that request would run with the previous user and database.
            session.dismiss_pipe();
            return Ok(());
        }
        if !is_accepted {
            return Err(REFUSED);
        }
        // An eavesdropper may have captured the token earlier in this term, while a follower still used plain pipes.
        if self.view().requires_tls && !session.is_encrypted_pipe {
            session.is_closing = true;
            return Err("ERR this node accepts only encrypted pipes".into());
        }
        if settings.is_empty() {
            (session.origin, session.is_closing) = (Origin::EndingPipe(Farewell::Ended), true);
            return Ok(());
        }
        let &[member, address, login, &[database], protocol, name, library, library_version] = settings
        else {
            return Err(Error::SYNTAX);
        };
        let member = match member {
            &[low, high] => u16::from_le_bytes([low, high]),
            _ if entry_node.is_some() && login.contains(&0) => 0,
            _ => return Err(Error::SYNTAX),
        };
        let login = self.check_login(session, login);
        // A new leader may not have applied the log entry for this user yet. Refuse the pipe, so that the follower tries again.
        if session.origin == Origin::Direct && !self.has_leader_data() && login.is_none() {
            return Err(REFUSED);
        }
        if usize::from(database) >= self.config.limits.databases as usize {
            // Close the pipe, so that the request after a repeated preamble does not run in the previous database. The follower takes this
            // error as the reply to that request.
            session.is_closing = true;
            return Err("ERR DB index is out of range".into());
        }
        if core::mem::replace(&mut session.origin, Origin::Pipe(member)) == Origin::Direct {
            self.clients.reply(session, |reply| reply.ok());
        }
        if let Some((user, password)) = login {
            session.log_in(user, password);
        } else {
            session.log_out(&self.clients.users);
            session.require_authentication(true);
        }
        session.database = database;
        session.routing.entry_node = entry_node;
        session.routing.is_cluster_client = protocol.ends_with(b"c");
        match protocol {
            b"framed" => session.use_framed_text(),
            b"3" | b"3c" => session.set_version(Version::Three),
            _ => session.set_version(Version::Two),
        }
        let address = String::from_utf8_lossy(address);
        let info = &mut session.info;
        info.address = address
            .parse()
            .map_or_else(|_| Address::Unix(address.trim_start_matches("unix:").into()), Address::Ip);
        (info.name, info.library, info.library_version) =
            (name.into(), library.into(), library_version.into());
        Ok(())
    }

    /// Returns the user and the password of the follower's client, or `None` if the client must authenticate again.
    fn check_login(&self, session: &Session, login: &[u8]) -> Option<(Arc<User>, PasswordHash)> {
        let mut parts = login.splitn(2, |byte| *byte == 0);
        let user = self.clients.users.get(parts.next()?)?;
        let Some(hash) = parts.next() else {
            return user.is_enabled.then(|| (user.clone(), PasswordHash::default()));
        };
        let password = PasswordHash::parse(hash).ok()?;
        // A pipe that repeats its preamble stays logged in even if its password has been removed, just as a direct client does.
        let is_unchanged = !session.must_authenticate()
            && Arc::ptr_eq(user, &session.info.user)
            && session.info.password == password;
        (is_unchanged || user.accepts(password)).then(|| (user.clone(), password))
    }
}
