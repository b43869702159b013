//! Reads requests in the framed text protocol. If another static node (see `--nodes`) owns a request's key, the request is forwarded to
//! that node.

use super::Dht;
use super::dispatch::Parsed;
use super::reading::consume;
use crate::clients::session::Session;
use crate::cluster::node_connections::{LostConnection, parse_greeting};
use crate::message::DhtContext;
use dht_data::acl::user::WORD_MAX;
use dht_data::commands::server_command::Credentials;
use dht_data::commands::table::{COMMANDS, id_of};
use dht_data::config::auth::split_line;
use dht_data::protocol::errors::{NOAUTH, Result, WRONGPASS};
use dht_data::protocol::framed_text::AUTH;
use dht_data::protocol::reply::Reply;
use machine::blob::BLOB_MIN;
use machine::{ConnId, Input, Piece};
use wire::{Outcome, frame};

const GET: usize = id_of("get");
const SET: usize = id_of("set");
const DEL: usize = id_of("del");

/// The longest frame from an unauthenticated client: a command word, a user name and a password.
const UNAUTHENTICATED_MAX: usize = 2 * WORD_MAX + 64;

impl Dht {
    pub(super) fn read_framed_text(
        &mut self,
        session: &mut Session,
        input: &mut Input<'_>,
        cx: &mut impl DhtContext,
    ) {
        while self.clients.may_read(session, input, cx) {
            let limits = self.node.limits();
            let text_max = if session.must_authenticate() {
                UNAUTHENTICATED_MAX
            } else {
                frame::text_max(limits.key_max, limits.value_max)
            };
            let result = match frame::read_request(input.bytes(), text_max) {
                Outcome::Done { value, used } => self.execute_frame(session, value, used, input, cx),
                Outcome::Partial { need } => {
                    if need >= BLOB_MIN {
                        input.require(need);
                        cx.charge_buffers(session.conn, 0, 0);
                    }
                    return;
                }
                Outcome::Fault(_) if self.routing.is_needed() && self.gateway().divert_fault(session, cx) => {
                    Ok(())
                }
                Outcome::Fault(error) => {
                    session.is_closing = true;
                    Err(if session.must_authenticate() { NOAUTH.into() } else { error.to_string().into() })
                }
            };
            if result.is_err() {
                let _ = self.clients.try_reply(session, |_| result);
            }
        }
    }

    fn execute_frame(
        &mut self,
        session: &mut Session,
        request: frame::Request<'_>,
        used: usize,
        input: &mut Input<'_>,
        cx: &mut impl DhtContext,
    ) -> Result {
        let text = &input.bytes()[frame::HEADER..used];
        let (command, key, value) = match request {
            frame::Request::Put { key, value } if !session.must_authenticate() => (SET, key, Some(value)),
            frame::Request::Get { key } if !session.must_authenticate() => (GET, key, None),
            frame::Request::Rem { key } if !session.must_authenticate() => (DEL, key, None),
            // This frame may change the client's user, so it waits for the replies to all forwarded requests. Such a request may have to be
            // sent again, and must then still run as the original user.
            _ if session.routing.has_forwarded_requests() => {
                session.held.at_barrier = true;
                return Ok(());
            }
            _ if self.routing.is_needed() && self.gateway().divert(session, None, &[], input, used, cx) => {
                return Ok(());
            }
            _ if self.routing.is_needed()
                && text.starts_with(AUTH)
                && self.gateway().await_recent_changes(session, cx) =>
            {
                return Ok(());
            }
            _ => {
                input.consume(used);
                return self.execute_other_frame(session, request, text, cx);
            }
        };
        let words = [COMMANDS[command].name.as_bytes(), key, value.unwrap_or_default()];
        let words = &words[..2 + usize::from(value.is_some())];
        if self.routing.is_needed()
            && self.gateway().divert(session, Some(&COMMANDS[command]), words, input, used, cx)
        {
            return Ok(());
        }
        let may_have_to_wait = self.clients.pause.is_some() || self.clients.is_log_behind();
        if (may_have_to_wait && self.run.submit_before(session, None, &mut self.engine))
            || self.clients.wait_if_paused(session, command != GET)
            || self.clients.wait_if_log_is_behind(session, command != GET)
        {
            return Ok(());
        }
        let value_length = value.map_or(0, <[u8]>::len);
        let blob = consume(input, used, Some(used - value_length..used));
        let limits = self.node.limits();
        for (name, length, length_max) in
            [("key", key.len(), limits.key_max), ("value", value_length, limits.value_max)]
        {
            if length > length_max {
                self.engine.stats.counters.unknown_commands += 1;
                return Err(format!("a {name} may have at most {length_max} bytes").into());
            }
        }
        let command = &COMMANDS[command];
        if self.engine.names.new_name(command.name).is_some() {
            self.engine.stats.counters.unknown_commands += 1;
            return Err("rename-command has disabled this command".into());
        }
        self.engine.stats.command_read(command);
        session.last_command = Some(command);
        session.totals.requests += 1;
        self.permissions()
            .check(session, command, words, cx)
            .inspect_err(|error| self.engine.stats.refused(Some(command), error))?;
        if let Some(share) = self.node.limits().md5_share.filter(|_| value.is_some()) {
            share.check(key)?;
        }
        let slot = state::Slot::of(key);
        let (node, _) = self.engine.cluster.owner(slot);
        if node == self.node.shard.node {
            let parsed = Parsed { command: Some(command), words, blob: blob.as_ref(), key: (slot, None) };
            let request = parsed.request(command, session);
            if !self.placement().is_routed(session)
                || self.gateway().relays().route_to_shard(session, &request, cx)?.is_some()
            {
                self.execute_on_key(session, request, None);
            }
        } else if session.peer.is_static_node {
            return Err("this node does not have that key".into());
        } else {
            self.nodes.forward(node, text, blob, session.reserve_reply(), cx);
            self.clients.is_forwarding_blocked = self.nodes.is_full();
        }
        Ok(())
    }

    /// Handles a greeting from another node, a login, an invalid request, or any frame from a client that has yet to authenticate.
    fn execute_other_frame(
        &mut self,
        session: &mut Session,
        request: frame::Request<'_>,
        text: &[u8],
        cx: &mut impl DhtContext,
    ) -> Result {
        if let (frame::Request::Unknown, Some((fingerprint, credentials))) = (&request, parse_greeting(text))
        {
            // Only a node with the same list of nodes may forward requests here.
            let authenticated = if session.must_authenticate() {
                self.authenticate_line(session, credentials, cx)
            } else {
                Ok(())
            };
            let accepted = authenticated.and_then(|()| Ok(self.nodes.check_fingerprint(fingerprint)?));
            session.peer.is_static_node = accepted.is_ok();
            session.is_closing = accepted.is_err();
            accepted?;
        } else if session.must_authenticate() || (text.starts_with(AUTH) && self.clients.users.count() > 1) {
            self.authenticate_line(session, text.strip_prefix(AUTH).ok_or(NOAUTH)?, cx)?;
        } else {
            self.engine.stats.counters.unknown_commands += 1;
            if let frame::Request::Misshapen(why) = request {
                return Err(why.to_owned().into());
            }
            self.clients.reply(session, |reply| reply.null());
            return Ok(());
        }
        self.clients.reply(session, |reply| reply.ok());
        Ok(())
    }

    /// Authenticates a session with a line in the format of `--auth-file`.
    fn authenticate_line(&mut self, session: &mut Session, line: &[u8], cx: &mut impl DhtContext) -> Result {
        let (user, secret) = split_line(line).ok_or(WRONGPASS)?;
        let credentials = Credentials { user: Some(user.as_bytes()), secret: secret.as_bytes() };
        self.permissions().authenticate(session, credentials, "AUTH", cx)?;
        // A pipe that carries framed text can name its user to the leader only when it opens, so the new user needs a new pipe.
        self.clients.remove_pipe(session, cx);
        Ok(())
    }

    /// Passes another node's frames on to the clients that wait for them.
    pub(super) fn on_node_bytes(&mut self, conn: ConnId, input: &mut Input<'_>, cx: &mut impl DhtContext) {
        while let Some(next) = self.nodes.next_reply(conn, input, cx) {
            match next {
                Ok((to, text)) => self.clients.reply_late(to, |reply| relay(text, reply), cx),
                Err(lost) => self.on_node_lost(lost, cx),
            }
        }
    }

    pub(super) fn on_node_lost(&mut self, lost: LostConnection, cx: &mut impl DhtContext) {
        self.clients.is_forwarding_blocked = self.nodes.is_full();
        for to in lost.pending {
            self.clients.reply_late(to, |reply| relay(Piece::Bytes(lost.reply.as_bytes()), reply), cx);
        }
        self.clients.resume_all(cx);
    }
}

fn relay(text: Piece<'_>, reply: &mut Reply<'_>) -> Result {
    match text {
        Piece::Bytes(bytes) => reply.bulk(bytes),
        Piece::Blob(blob) => reply.blob(blob),
    }
    Ok(())
}
