//! Prepares the requests that [another node executes](super::placement), and turns their results into replies. A request that was already
//! forwarded to this node is not forwarded again. It is *declined*: the reply names the shard that the sender should try.

use super::placement::{Place, check_forwardable};
use super::{Relays, SLOT_IS_MOVING};
use crate::clients::relay::{Forwarded, Purpose, Target, WatchState};
use crate::clients::session::Session;
use crate::cluster::gathering::{Combination, Gathering, take_reply};
use crate::cluster::shard_protocol::{Control, Decline};
use crate::message::DhtContext;
use dht_data::commands::needs::reads_from_end;
use dht_data::commands::request::{self, Request};
use dht_data::commands::row::{BLOCKING, Command, READONLY};
use dht_data::commands::table::{COMMANDS, id_of};
use dht_data::protocol::buffer::Buffer;
use dht_data::protocol::errors::Result;
use dht_data::protocol::reply::{Reply, ReplyFormat, ReplyTo};
use dht_data::sharding::ShardId;
use machine::{Instant, Piece};
use state::Slot;
use wire::resp::{self, write_request};

const SCAN_SLOTS: usize = id_of("scan-slots");

/// Forwarded requests are kept until they are answered. When one client's kept requests add up to this many bytes, reading from that client
/// stops until all its requests have been answered.
const KEPT_BYTES_MAX: usize = 512 * 1024;

impl Relays<'_> {
    /// Fails with MOVED if the client must send its request to the target itself.
    pub(super) fn check_redirect(&self, session: &Session, target: Target, now: Instant) -> Result {
        let (Target::Slot(slot), true) = (target, session.routing.is_cluster_client) else { return Ok(()) };
        let routes = self.placement().routes();
        let mut owner = self.placement().owner(slot);
        if owner == routes.own && self.engine.role.view().is_leader() {
            // The core that owns the slot has already handed it over to another shard, but this core has not been notified yet.
            owner = routes.topology.map.current_move().ok_or(SLOT_IS_MOVING)?.target;
        }
        self.check_shard(owner, now)?;
        Err(routes.moved(slot, owner, session.as_cluster_client(&self.node.config.network.tls)))
    }

    /// Forwards or declines a request whose reply has been reserved.
    pub(super) fn send_request(
        &mut self,
        session: &mut Session,
        request: &Request<'_>,
        target: Target,
        cx: &mut impl DhtContext,
    ) {
        if session.routing.entry_node.is_some() {
            return self.decline(session, request.reply_to, target, &[]);
        }
        let Request { command, words, reply_to, database, .. } = *request;
        let is_watch = command.name == "watch";
        let may_block = (command.has(BLOCKING) || command.name == "migrate") && command.may_block(words);
        let mut bytes = Vec::new();
        // The pipe may still hold watches that the client has ended, so clear them before the first new WATCH.
        if is_watch && session.routing.watch == WatchState::None {
            Control::Unwatch.write(&mut bytes);
        }
        write_request(&mut bytes, words);
        session.relay().may_block |= may_block;
        session.held.at_barrier |= may_block || is_watch || target == Target::Coordinator;
        let forwarded = Forwarded {
            purpose: if is_watch { Purpose::Watch(request.slot) } else { Purpose::Command },
            is_read: is_watch || (command.has(READONLY) && !may_block),
            reads_from_end: reads_from_end(command, words),
            ..Forwarded::new(reply_to, database, target, bytes.into(), cx.now())
        };
        self.forward_to_shard(session, forwarded, cx);
    }

    /// Handles the EXEC of a [routed](super::Placement::is_routed) session. Returns false if this node must execute the transaction.
    pub(crate) fn route_transaction(
        &mut self,
        session: &mut Session,
        requests: &Buffer,
        cx: &mut impl DhtContext,
    ) -> Result<bool> {
        let target = self.placement().place_transaction(session, requests)?;
        let is_elsewhere = |key| target.is_some() || !self.placement().executes(session, Slot::of(key));
        let has_lost_watch = session.routing.watch == WatchState::Broken
            || session.exec.watched.iter().any(|(_, key)| is_elsewhere(key));
        target.map_or(Ok(()), |target| self.check_redirect(session, target, cx.now()))?;
        if has_lost_watch {
            self.clients.reply(session, |reply| reply.resp().null_array());
        } else if let Some(target) = target {
            let reply_to = session.reserve_reply();
            self.send_transaction(session, reply_to, requests, target, cx);
        }
        Ok(has_lost_watch || target.is_some())
    }

    /// Forwards or declines a transaction whose reply has been reserved.
    fn send_transaction(
        &mut self,
        session: &mut Session,
        reply_to: ReplyTo,
        requests: &Buffer,
        target: Target,
        cx: &mut impl DhtContext,
    ) {
        if session.routing.entry_node.is_some() {
            return self.decline(session, reply_to, target, &[]);
        }
        let mut bytes = Vec::new();
        let purpose = if let WatchState::Remote { link, .. } = session.routing.watch {
            Purpose::WatchedExec(link)
        } else {
            Control::Unwatch.write(&mut bytes);
            Purpose::Command
        };
        Control::Multi.write(&mut bytes);
        let mut replies = 1;
        let mut refusal = None;
        request::for_each(requests, |request| {
            refusal = refusal.take().or(check_forwardable(request).err());
            write_request(&mut bytes, request.words);
            replies += 1;
        });
        if let Some(error) = refusal {
            return self.clients.complete_reply(session, reply_to, |_| Err(error.aborts_exec()));
        }
        write_request(&mut bytes, &[self.engine.names.new_name("exec").unwrap_or("EXEC").as_bytes()]);
        let forwarded = Forwarded::new(reply_to, session.database, target, bytes.into(), cx.now());
        self.forward_to_shard(session, Forwarded { purpose, replies, ..forwarded }, cx);
    }

    /// Answers a request that another node has forwarded to the wrong shard. If `rest` is not empty, it replaces the request.
    pub(super) fn decline(&mut self, session: &mut Session, to: ReplyTo, target: Target, rest: &[u8]) {
        if let Target::Slot(slot) = target {
            session.routing.declined.insert(slot);
        }
        let decline = Decline { owner: self.placement().shard_of(target), continuation: rest };
        self.clients.continue_reply(session, to.ticket, &decline.encode());
        self.clients.complete_reply(session, to, |_| Ok(()));
    }

    fn forward_to_shard(&mut self, session: &mut Session, request: Forwarded, cx: &mut impl DhtContext) {
        session.relay().kept_bytes += request.bytes.len();
        session.held.at_barrier |= session.relay().kept_bytes >= KEPT_BYTES_MAX;
        if request.attempts > 0 || !session.relay().returned.is_empty() {
            session.return_request(request);
        } else {
            self.send_to_shard(session, self.placement().shard_of(request.target), request, cx);
        }
        self.schedule_relay(session, cx);
    }

    /// Sends a command to several shards.
    fn gather(
        &mut self,
        session: &mut Session,
        combination: Combination,
        words: &[&[u8]],
        cx: &mut impl DhtContext,
    ) -> Result {
        let shards = self.shards_for(session, combination);
        shards.iter().try_for_each(|shard| self.check_shard(*shard, cx.now()))?;
        session.held.at_barrier = true;
        session.relay().may_block = combination == Combination::Minimum;
        let reply_to = session.reserve_reply();
        self.send_parts(session, reply_to, Gathering::new(combination, words, cx.now()), cx);
        Ok(())
    }

    fn shards_for(&self, session: &mut Session, combination: Combination) -> Vec<ShardId> {
        let routes = self.placement().routes();
        if combination != Combination::Minimum {
            return routes.possible_owners().collect();
        }
        let written = &mut session.relay().written;
        written.retain(|shard| routes.has_shard(*shard));
        // `written` records only forwarded writes. A leader also executes writes itself, so it always includes its own shard.
        let includes_own = written.is_empty() || self.engine.role.view().is_leader();
        let own = (includes_own && !written.contains(&routes.own)).then_some(routes.own);
        written.iter().copied().chain(own).collect()
    }

    fn send_parts(
        &mut self,
        session: &mut Session,
        to: ReplyTo,
        mut gathering: Gathering,
        cx: &mut impl DhtContext,
    ) {
        let shards = self.shards_for(session, gathering.combination);
        let Gathering { combination, began_at, attempts, .. } = gathering;
        gathering.begin_attempt(shards.len());
        let bytes = gathering.request.clone();
        session.relay().gathering = Some(gathering);
        for shard in shards {
            let part = Forwarded {
                purpose: Purpose::Part,
                replies: Gathering::REPLIES,
                attempts,
                is_read: combination != Combination::Flush,
                ..Forwarded::new(to, session.database, Target::Shard(shard), bytes.clone(), began_at)
            };
            self.forward_to_shard(session, part, cx);
        }
    }

    /// Ends a forwarded request. `result` holds the bytes of its reply that have not been passed to the client yet.
    pub(super) fn finish_forwarded(
        &mut self,
        session: &mut Session,
        request: &Forwarded,
        result: Result<&[u8]>,
        cx: &mut impl DhtContext,
    ) {
        session.relay().kept_bytes -= request.bytes.len();
        let to = request.reply_to;
        if request.purpose != Purpose::Part {
            return self.clients.complete_reply(session, to, |reply| match to.format {
                ReplyFormat::Framed => write_as_frame(result?, reply),
                _ => result.map(|bytes| reply.raw(Piece::Bytes(bytes))),
            });
        }
        let relay = session.relay();
        let gathering = relay.gathering.as_mut().expect("a part belongs to a gathering");
        gathering.add(result, self.node.limits().reply_max);
        let Some(gathering) = relay.gathering.take_if(|gathering| gathering.missing == 0) else { return };
        let has_time = cx.now().since(gathering.began_at) < self.node.forwarding_patience() / 2;
        if gathering.is_inexact() && !gathering.has_failed() && has_time {
            self.send_parts(session, to, gathering, cx);
        } else if gathering.has_flushed && (gathering.has_failed() || gathering.is_inexact()) {
            // Some keys have been deleted, but an error reply would imply that none were. Disconnect the client instead.
            relay.has_failed = true;
        } else {
            self.clients.complete_reply(session, to, |reply| gathering.write(reply));
        }
    }

    /// Routes a request of a [routed](super::Placement::is_routed) session. If the request belongs on this node, returns the command that
    /// the caller must execute or queue. Otherwise the request is redirected, forwarded or declined.
    pub(crate) fn route_to_shard(
        &mut self,
        session: &mut Session,
        request: &Request<'_>,
        cx: &mut impl DhtContext,
    ) -> Result<Option<&'static Command>> {
        let Request { command, words, .. } = *request;
        match self.placement().place(session, command, words)? {
            Place::Here if self.placement().scans_slots(session, command, words) => {
                return Ok(Some(&COMMANDS[SCAN_SLOTS]));
            }
            Place::Here => return Ok(Some(command)),
            Place::Elsewhere(target) => {
                self.check_redirect(session, target, cx.now())?;
                let request = Request { reply_to: session.reserve_reply(), ..*request };
                self.send_request(session, &request, target, cx);
            }
            Place::SeveralShards(combination) => self.gather(session, combination, words, cx)?,
        }
        Ok(None)
    }
}

/// Converts the RESP reply of a GET, SET or DEL into a reply of the framed text protocol.
fn write_as_frame(mut bytes: &[u8], reply: &mut Reply<'_>) -> Result {
    match take_reply(&mut bytes)?.0 {
        resp::Reply::Bulk(value) => reply.bulk(value),
        resp::Reply::Integer(count) => reply.integer(count),
        resp::Reply::Null => reply.null(),
        _ => reply.ok(),
    }
    Ok(())
}
