//! XINFO and XPENDING.

use super::lag::Extent;
use super::parse;
use super::replies::{no_group, no_key_or_group, subcommand_syntax, write_array, write_entry, write_id};
use crate::commands::args::Args;
use crate::keyspace::Keyspace;
use crate::protocol::errors::{Error, Result};
use crate::protocol::reply::Reply;
use crate::values::stream::{Group, Id, NOBODY, Pending, Position, Producers, Stream};
use core::fmt::NumBuffer;
use wire::resp::Writer;

/// Without COUNT, XINFO STREAM FULL returns at most this many items in each list of entries or of pending entries.
const DEFAULT_COUNT: usize = 10;

/// Writes the name of a field of a map, and returns the writer for its value.
fn field<'w, 'o>(name: &str, into: &'w mut Writer<'o>) -> &'w mut Writer<'o> {
    into.bulk(name.as_bytes());
    into
}

fn write_optional(number: Option<u64>, into: &mut Writer<'_>) {
    match number {
        Some(number) => into.integer(number as i64),
        None => into.null(),
    }
}

/// Fails if the consumer names of these pending entries would by themselves exceed `reply_max` bytes. A name is stored once, but the reply
/// repeats it for each entry.
fn check_owners<'a>(pending: impl Iterator<Item = &'a Pending>, args: &Args<'_>) -> Result {
    let bytes: usize = pending.map(|pending| pending.owner.len()).sum();
    if bytes > args.limits.reply_max { Err(Error::REPLY_TOO_LONG) } else { Ok(()) }
}

fn existing_stream<'k>(args: &Args<'_>, keyspace: &'k mut Keyspace<'_>) -> Result<&'k Stream> {
    keyspace.stream(args.key(1, keyspace))?.ok_or(Error::NO_SUCH_KEY)
}

pub(super) fn consumers(args: &Args<'_>, keyspace: &mut Keyspace<'_>, reply: &mut Reply<'_>) -> Result {
    let now_ms = keyspace.clock_ms;
    let since = |time_ms: u64| now_ms.saturating_sub(time_ms) as i64;
    let group = existing_stream(args, keyspace)?.group(args.at(2)).ok_or_else(|| no_group(args))?;
    write_array(group.listed_consumers(), &mut reply.resp(), |consumer, into| {
        into.map(4);
        field("name", into).bulk(&consumer.name);
        field("pending", into).integer(consumer.pending_count() as i64);
        field("idle", into).integer(since(consumer.activity.seen_ms));
        field("inactive", into).integer(consumer.activity.active_ms.map_or(-1, since));
    });
    Ok(())
}

pub(super) fn groups(args: &Args<'_>, keyspace: &mut Keyspace<'_>, reply: &mut Reply<'_>) -> Result {
    let stream = existing_stream(args, keyspace)?;
    let extent = Extent::of(stream);
    write_array(stream.groups(), &mut reply.resp(), |group, into| {
        into.map(6);
        field("name", into).bulk(&group.name);
        field("consumers", into).integer(group.listed_consumers().count() as i64);
        field("pending", into).integer(group.pending_count() as i64);
        write_progress(group.position, &extent, into);
    });
    Ok(())
}

/// Writes the three map fields that describe how far a group has read.
fn write_progress(position: Position, extent: &Extent, into: &mut Writer<'_>) {
    write_id(position.last_id, field("last-delivered-id", into));
    write_optional(position.entries_read, field("entries-read", into));
    write_optional(extent.lag(position), field("lag", into));
}

pub(super) fn stream(args: &Args<'_>, keyspace: &mut Keyspace<'_>, reply: &mut Reply<'_>) -> Result {
    let stream = existing_stream(args, keyspace)?;
    let full_count = match args.len() {
        2 => None,
        3 if args.is(2, "FULL") => Some(DEFAULT_COUNT),
        5 if args.is(2, "FULL") && args.is(3, "COUNT") => {
            Some(args.integer(4)?.try_into().map_or(DEFAULT_COUNT, parse::unlimited_if_zero))
        }
        _ => return Err(subcommand_syntax(args, "XINFO")),
    };
    let (entries, counters) = (stream.entries(), stream.counters());
    let extent = Extent::of(stream);
    let into = &mut reply.resp();
    into.map(if full_count.is_some() { 15 } else { 16 });
    field("length", into).integer(stream.len() as i64);
    field("radix-tree-keys", into).integer(entries.chunk_count() as i64);
    // This server stores a stream in chunks of entries, without the radix tree that Redis has. The reported number of nodes is that of a
    // tree with a root and one leaf per chunk.
    field("radix-tree-nodes", into).integer(entries.chunk_count() as i64 + 1);
    write_id(counters.last_id, field("last-generated-id", into));
    write_id(counters.max_deleted_id, field("max-deleted-entry-id", into));
    field("entries-added", into).integer(counters.entries_added as i64);
    write_id(extent.first_id, field("recorded-first-entry-id", into));
    write_producers(stream, into);
    if let Some(count) = full_count {
        check_owners(stream.groups().flat_map(|group| group.pending_from(Id::MIN).take(count)), args)?;
        write_array(entries.iter().take(count), field("entries", into), write_entry);
        write_array(stream.groups(), field("groups", into), |group, into| {
            write_full_group(group, &extent, count, into)
        });
        return Ok(());
    }
    field("groups", into).integer(stream.group_count() as i64);
    for (name, entry) in [("first-entry", entries.first()), ("last-entry", entries.last())] {
        match entry {
            Some(entry) => write_entry(entry, field(name, into)),
            None => field(name, into).null(),
        }
    }
    Ok(())
}

/// Writes the six map fields that describe the idempotent producers.
fn write_producers(stream: &Stream, into: &mut Writer<'_>) {
    field("idmp-duration", into).integer(stream.window().duration_s.into());
    field("idmp-maxsize", into).integer(stream.window().size_max.into());
    field("pids-tracked", into).integer(stream.producers().map_or(0, Producers::len) as i64);
    field("iids-tracked", into).integer(stream.producers().map_or(0, Producers::message_count) as i64);
    field("iids-added", into).integer(stream.totals().added as i64);
    field("iids-duplicates", into).integer(stream.totals().duplicates as i64);
}

fn write_full_group(group: &Group, extent: &Extent, count: usize, into: &mut Writer<'_>) {
    into.map(7);
    field("name", into).bulk(&group.name);
    write_progress(group.position, extent, into);
    field("pel-count", into).integer(group.pending_count() as i64);
    write_array(group.pending_from(Id::MIN).take(count), field("pending", into), |pending, into| {
        write_pending(pending, pending.delivery.time_ms as i64, into)
    });
    write_array(group.listed_consumers(), field("consumers", into), |consumer, into| {
        into.map(5);
        field("name", into).bulk(&consumer.name);
        field("seen-time", into).integer(consumer.activity.seen_ms as i64);
        field("active-time", into).integer(consumer.activity.active_ms.map_or(-1, |time_ms| time_ms as i64));
        field("pel-count", into).integer(consumer.pending_count() as i64);
        write_array(
            group.pending_of(consumer, Id::MIN).take(count),
            field("pending", into),
            |pending, into| {
                into.array(3);
                write_id(pending.delivery.id, into);
                into.integer(pending.delivery.time_ms as i64);
                into.integer(pending.delivery.count as i64);
            },
        );
    });
}

/// Writes a pending entry. `milliseconds` is either the entry's delivery time or its idle time.
fn write_pending(pending: &Pending, milliseconds: i64, into: &mut Writer<'_>) {
    into.array(4);
    write_id(pending.delivery.id, into);
    into.bulk(&pending.owner);
    into.integer(milliseconds);
    into.integer(pending.delivery.count as i64);
}

/// The arguments of XPENDING that select entries.
#[derive(Debug)]
struct Selection<'r> {
    idle_min_ms: u64,
    count: usize,
    start: Id,
    end: Id,
    consumer: Option<&'r [u8]>,
}

impl<'r> Selection<'r> {
    fn parse(args: &Args<'r>) -> Result<Self> {
        if !(6..=9).contains(&args.len()) {
            return Err(Error::SYNTAX);
        }
        let (idle_min_ms, first) =
            if args.is(3, "IDLE") { (parse::clamped_count(args, 4)? as u64, 5) } else { (0, 3) };
        if args.len() < first + 3 {
            return Err(Error::SYNTAX);
        }
        Ok(Self {
            idle_min_ms,
            count: parse::clamped_count(args, first + 2)?,
            start: parse::start(args.at(first))?,
            end: parse::end(args.at(first + 1))?,
            consumer: args.get(first + 3),
        })
    }

    /// Writes the entries of `pending` that match this selection. The caller must already have skipped the entries before `self.start`.
    fn write<'a>(
        &self,
        pending: impl Iterator<Item = &'a Pending> + Clone,
        now_ms: u64,
        args: &Args<'_>,
        into: &mut Writer<'_>,
    ) -> Result {
        let idle_ms = |pending: &Pending| now_ms.saturating_sub(pending.delivery.time_ms);
        let in_range = pending.take_while(|pending| pending.delivery.id <= self.end);
        let selected = in_range.filter(|pending| idle_ms(pending) >= self.idle_min_ms).take(self.count);
        check_owners(selected.clone(), args)?;
        // A released entry has no idle time.
        let is_released = |pending: &Pending| *pending.owner == *NOBODY && pending.delivery.time_ms == 0;
        write_array(selected, into, |pending, into| {
            write_pending(pending, if is_released(pending) { -1 } else { idle_ms(pending) as i64 }, into)
        });
        Ok(())
    }
}

pub(super) fn xpending(args: &Args<'_>, keyspace: &mut Keyspace<'_>, reply: &mut Reply<'_>) -> Result {
    let selection = (args.len() > 3).then(|| Selection::parse(args)).transpose()?;
    let now_ms = keyspace.clock_ms;
    let group = keyspace.stream(args.key(1, keyspace))?.and_then(|stream| stream.group(args.at(2)));
    let group = group.ok_or_else(|| no_key_or_group(args.at(1), args.at(2), ""))?;
    let into = &mut reply.resp();
    match selection {
        None => write_summary(group, into),
        Some(selection) => match selection.consumer.map(|name| group.consumer(name)) {
            None => selection.write(group.pending_from(selection.start), now_ms, args, into)?,
            Some(Some(consumer)) => {
                selection.write(group.pending_of(consumer, selection.start), now_ms, args, into)?
            }
            Some(None) => into.array(0),
        },
    }
    Ok(())
}

fn write_summary(group: &Group, into: &mut Writer<'_>) {
    into.array(4);
    into.integer(group.pending_count() as i64);
    let Some((first, last)) = group.pending_from(Id::MIN).next().zip(group.last_pending()) else {
        into.null();
        into.null();
        return into.null_array();
    };
    write_id(first.delivery.id, into);
    write_id(last.delivery.id, into);
    write_array(
        group.listed_consumers().filter(|consumer| consumer.pending_count() > 0),
        into,
        |consumer, into| {
            into.array(2);
            into.bulk(&consumer.name);
            into.bulk(consumer.pending_count().format_into(&mut NumBuffer::new()).as_bytes());
        },
    );
}
