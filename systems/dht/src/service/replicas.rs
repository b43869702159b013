//! Serves the replicas that follow this node with PSYNC, such as Redis and Valkey servers. Their connections all belong to core 0.
//!
//! A full synchronization is an export, followed by the [`stream`] from the export's point on. The stream comes from the
//! [feed](crate::execution::feed), so a replica gets only committed writes, and no write waits for a replica. A stream begins with the
//! first PSYNC. It ends when the feed has a gap, when the process ends, or when it has had no replica for `repl-backlog-ttl`.

mod abilities;
mod admission;
mod closing;
mod link;
mod stream;
mod waits;

use super::rdb_transfer::{OVERFLOWED, RdbTransfer, TOO_MANY, end_export};
use super::shutdown::Shutdown;
use crate::clients::Clients;
use crate::clients::session::Session;
use crate::config::Config;
use crate::execution::engine::Engine;
use crate::execution::feed::{Event, Reader};
use crate::execution::outbox::ExportPart;
use crate::message::DhtContext;
use crate::stats::replicas::{ReplicasStatus, StreamStatus, SyncCounters};
use crate::timer::Timer;
use abilities::{Abilities, Identity};
pub(super) use admission::postpone_psync;
use closing::Closing;
use core::time::Duration;
use data_encoding::HEXLOWER;
use dht_data::commands::server_command::{Acknowledged, ReplyMode};
use dht_data::keyspace::export::ExportId;
use dht_data::protocol::errors::Result;
use dht_data::rdb::write::file::{requirement_of, version_of};
use link::{LAGS, Link, Phase};
use machine::{ConnId, CoreId, Instant, Piece};
use stream::{GETACK, PING, Stream};
use waits::Waits;

/// The interval of the checks for timeouts.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Debug, Default)]
pub(super) struct Replicas {
    links: Vec<Link>,
    stream: Option<Stream>,
    /// The offset at which the last stream has ended. Offsets never decrease, so a WAIT may outlast a stream.
    ended_at: u64,
    abilities: Abilities,
    waits: Waits,
    pub(super) counters: SyncCounters,
    last_export: u64,
    /// The value of `repl-backlog-size` at the last check. It is read again before the backlog is trimmed.
    backlog_size: u64,
    pinged_at: Instant,
    /// The last time at which the stream had a replica.
    used_at: Instant,
    closing: Option<Closing>,
    run_id: [u8; 20],
    warn: Option<fn(&str)>,
    last_warning: String,
}

impl Replicas {
    pub(super) fn new(config: &Config) -> Self {
        Self { run_id: config.host.run_id, warn: config.hooks.warn, ..Self::default() }
    }

    /// Executes PSYNC. The replica has the bytes before `next_offset` of the stream `id`, counted from 1.
    pub(super) fn psync(
        &mut self,
        session: &mut Session,
        (id, next_offset): (&[u8], i64),
        shutdown: Shutdown,
        clients: &mut Clients,
        engine: &mut Engine,
        cx: &mut impl DhtContext,
    ) -> Result {
        if session.info.is_replica {
            return Ok(());
        }
        admission::check(session, shutdown, engine, cx.core())?;
        let identity = Identity::of(&session.info);
        let offset = u64::try_from(next_offset).ok().and_then(|next| next.checked_sub(1));
        let supports = self.abilities.of(&identity, offset.unwrap_or(0));
        let continued = self.stream.as_ref().zip(offset).filter(|(stream, offset)| {
            stream.id.as_bytes() == id
                && (stream.start()..=stream.end()).contains(offset)
                && stream.requirement_after(*offset) <= supports
        });
        let mut link = Link::new(session.conn, identity, Phase::Online, cx.now());
        if let Some((stream, offset)) = continued {
            self.counters.partial += 1;
            (link.supports, link.sent) = (supports, offset);
            clients.reply_raw(session, Piece::Bytes(format!("+CONTINUE {}\r\n", stream.id).as_bytes()));
        } else {
            self.counters.declined_partial += u64::from(id != b"?");
            link.phase = self.begin_snapshot(&link.identity, engine, cx);
        }
        self.links.push(link);
        (session.info.is_replica, session.awaits_exit, session.reply_mode) = (true, true, ReplyMode::Off);
        Ok(())
    }

    fn begin_snapshot(&mut self, replica: &Identity, engine: &mut Engine, cx: &mut impl DhtContext) -> Phase {
        self.last_export += 1;
        if self.stream.is_none() {
            // The ID must differ from those of all earlier streams of any run.
            let mut id = self.run_id;
            let distinction = [self.last_export, cx.wall_time().micros()].map(u64::to_le_bytes);
            id.iter_mut().zip(distinction.as_flattened()).for_each(|(byte, other)| *byte ^= other);
            self.stream = Some(Stream::new(HEXLOWER.encode(&id), self.ended_at + 1));
            (self.pinged_at, self.used_at) = (cx.now(), cx.now());
            cx.set_timer(Timer::Replicas.id(), CHECK_INTERVAL);
        }
        let id = ExportId::of_replica(cx.core(), self.last_export, replica.encodings);
        engine.export_with_feed(Reader::Replicas, id);
        Phase::Preparing { transfer: RdbTransfer::new(id, cx), header: Vec::new() }
    }

    pub(super) fn on_part(
        &mut self,
        id: ExportId,
        part: ExportPart,
        clients: &mut Clients,
        engine: &mut Engine,
        cx: &mut impl DhtContext,
    ) {
        let Some(index) = self.links.iter().position(|link| link.export() == Some(id)) else {
            return end_export(id, cx);
        };
        let link = &mut self.links[index];
        match (part, &mut link.phase) {
            (
                ExportPart::Began { version, libraries, holders, .. },
                Phase::Preparing { transfer, header },
            ) => {
                let needed = requirement_of(version);
                let Some(claimed) = self.abilities.choose(&link.identity, needed, cx.now()) else {
                    let cause = format!("it cannot load the data: {}", needed.note().unwrap_or_default());
                    return self.refuse(index, "ERR", &cause, clients, engine, cx);
                };
                link.supports = claimed;
                *header =
                    transfer.begin(version_of(claimed, link.identity.encodings), &libraries, holders, cx);
            }
            (ExportPart::Keys { chunks, remaining }, Phase::Sending { transfer, is_pulling }) => {
                *is_pulling = false;
                let parts = transfer.add(chunks, remaining);
                link.send_snapshot(parts, clients, cx);
            }
            (ExportPart::Refused, _) => self.refuse(index, "NOMASTERLINK", TOO_MANY, clients, engine, cx),
            (ExportPart::Overflowed, _) => self.close(index, Some(OVERFLOWED), clients, engine, cx),
            _ => unreachable!("keys are pulled only after the export has begun"),
        }
    }

    /// Handles REPLCONF ACK.
    pub(super) fn on_acknowledgement(&mut self, conn: ConnId, offsets: Acknowledged) {
        let Some(link) = self.links.iter_mut().find(|link| link.conn == conn) else { return };
        if matches!(link.phase, Phase::Loading) {
            self.abilities.on_loaded(&link.identity, link.supports, link.sent);
            (link.phase, link.supports) = (Phase::Online, self.abilities.of(&link.identity, link.sent));
            self.last_warning.clear();
        }
        if link.is_online() {
            let Acknowledged { applied, synced } = offsets;
            link.acknowledged =
                Acknowledged { applied: applied.min(link.sent), synced: synced.min(link.sent) };
            self.waits.has_news = true;
        }
    }

    /// Handles the number of a new wait of `core`, or `None` if its last wait has ended.
    pub(super) fn on_wait(
        &mut self,
        core: CoreId,
        number: Option<u64>,
        engine: &Engine,
        cx: &mut impl DhtContext,
    ) {
        let Some(number) = number else { return self.waits.end(core) };
        self.waits.add(core, number, engine.feed.received());
        if !engine.feed.has_readers() {
            self.answer_waits(engine, cx);
        }
    }

    /// At the end of a turn, adds the committed writes to the stream, and sends each replica what its connection has room for.
    pub(super) fn forward(&mut self, clients: &mut Clients, engine: &mut Engine, cx: &mut impl DhtContext) {
        if let Some(obstacle) = self.stream.as_ref().and_then(|_| admission::obstacle(engine)) {
            let cause = obstacle.text().split_once(' ').map(|(_, cause)| cause);
            self.end_stream(cause, clients, engine, cx);
        }
        while let Some(event) = engine.feed.next(Reader::Replicas) {
            self.on_event(event, clients, engine, cx);
        }
        self.answer_waits(engine, cx);
        if let (Some(stream), Some(closing)) = (&mut self.stream, &mut self.closing) {
            closing.request_acknowledgements(stream);
        }
        for index in (0..self.links.len()).rev() {
            self.serve(index, clients, engine, cx);
        }
        if let Some(stream) = self.stream.as_mut().filter(|stream| stream.exceeds(self.backlog_size)) {
            self.backlog_size = backlog_size(engine);
            let unsent = self.links.iter().filter_map(Link::unsent_from);
            stream.trim(unsent.fold(stream.end().saturating_sub(self.backlog_size), u64::min));
        }
    }

    fn on_event(
        &mut self,
        event: Event,
        clients: &mut Clients,
        engine: &mut Engine,
        cx: &mut impl DhtContext,
    ) {
        let Some(stream) = &mut self.stream else { return };
        match event {
            Event::Point(id) => {
                if let Some(link) = self.links.iter_mut().find(|link| link.export() == Some(id)) {
                    self.counters.full += 1;
                    link.on_point(stream, clients, cx);
                }
            }
            Event::Record(effects) => {
                if let Err(error) = stream.add_record(&effects) {
                    self.end_stream(Some(&error.to_string()), clients, engine, cx);
                }
            }
            Event::Lost => self.end_stream(Some("the stream of writes has a gap"), clients, engine, cx),
        }
    }

    fn answer_waits(&mut self, engine: &Engine, cx: &mut impl DhtContext) {
        let offset = self.stream.as_ref().map_or(self.ended_at, Stream::last_write);
        if self.waits.advance(engine.feed.committed())
            && let Some(stream) = &mut self.stream
            && self.links.iter().any(|link| link.acknowledged.applied < offset)
        {
            stream.add(GETACK);
        }
        self.waits.report(
            offset,
            self.links.iter().filter(|link| link.is_online()).map(|link| link.acknowledged),
            cx,
        );
    }

    fn serve(&mut self, index: usize, clients: &mut Clients, engine: &mut Engine, cx: &mut impl DhtContext) {
        let stream = self.stream.as_ref().expect("a link has a stream");
        let link = &mut self.links[index];
        if clients.get(link.conn).is_none_or(|session| session.input.has_left()) {
            if matches!(link.phase, Phase::Sending { .. } | Phase::Loading) {
                self.abilities.on_not_loaded(&link.identity, link.supports, cx.now());
            }
            return self.close(index, None, clients, engine, cx);
        }
        let needed = stream.requirement_after(link.sent);
        if link.is_online() && needed > link.supports {
            self.abilities.on_unproven(&link.identity, needed);
            let note = needed.note().unwrap_or_default();
            let cause = format!("{note}; the replica must load a new snapshot to show that it supports this");
            return self.close(index, Some(&cause), clients, engine, cx);
        }
        link.send(stream, clients, cx);
        // As in Redis, the limit is at least the size of the backlog, so that a partial resynchronization never exceeds it.
        let limit = engine.settings.limits().output.replica.hard;
        if limit > 0 && link.lag(stream) > limit.max(self.backlog_size) {
            self.close(index, Some(LAGS), clients, engine, cx);
        }
    }

    pub(super) fn on_timer(&mut self, clients: &mut Clients, engine: &mut Engine, cx: &mut impl DhtContext) {
        let seconds = |name| Duration::from_secs(engine.settings.current().harmless.number(name));
        let [timeout, period, ttl] =
            ["repl-timeout", "repl-ping-replica-period", "repl-backlog-ttl"].map(seconds);
        let limit = engine.settings.limits().output.replica;
        self.backlog_size = backlog_size(engine);
        // Without a leader, the node cannot tell whether its data are current, so its replicas must not report a working link.
        let is_cut_off = engine.role.optional_view().is_some_and(|view| view.reachable_leader().is_none());
        for index in (0..self.links.len()).rev() {
            let stream = self.stream.as_ref().expect("a link has a stream");
            let cause = self.links[index].check(stream, limit, timeout, clients, cx);
            if cause.is_some() || is_cut_off {
                self.close(index, cause.or(Some("this node cannot reach a leader")), clients, engine, cx);
            }
        }
        if self.closing.is_some_and(|closing| closing.deadline <= cx.now()) {
            self.end_stream(
                Some("it has not acknowledged the last write before the shutdown"),
                clients,
                engine,
                cx,
            );
        }
        if !self.links.is_empty() {
            self.used_at = cx.now();
        } else if !ttl.is_zero() && cx.now().since(self.used_at) > ttl {
            self.end_stream(None, clients, engine, cx);
        }
        let Some(stream) = &mut self.stream else {
            engine.leave_feed(Reader::Replicas);
            // A feed without readers drops its events, and `forward` is no longer called, so nothing else would end the waits for them.
            return self.answer_waits(engine, cx);
        };
        if !self.links.is_empty() && cx.now().since(self.pinged_at) >= period {
            self.pinged_at = cx.now();
            stream.add(PING);
        }
        cx.set_timer(Timer::Replicas.id(), CHECK_INTERVAL);
    }

    pub(super) fn status(&self, engine: &Engine) -> ReplicasStatus {
        let stream = self.stream.as_ref().map(|stream| StreamStatus {
            id: stream.id.clone(),
            start: stream.start(),
            end: stream.end(),
            has_uncommitted: engine.has_uncommitted_writes(),
        });
        ReplicasStatus {
            stream,
            backlog_size: backlog_size(engine),
            replicas: self.links.iter().map(Link::status).collect(),
            counters: self.counters,
        }
    }
}

fn backlog_size(engine: &Engine) -> u64 {
    engine.settings.current().harmless.number("repl-backlog-size")
}
