//! XREAD and XREADGROUP.
//!
//! A request is parsed, its IDs are resolved against the streams, and then it is served. Only the last phase changes data. An XREAD that
//! blocks keeps its resolved IDs, so that `$` still means the last ID at the time of the request when XREAD is retried.

use super::groups::note_attempt;
use super::lag::Extent;
use super::parse::{self, is_option};
use super::ranges::Selection;
use super::replies::{no_key_or_group, write_entry, write_id, write_id_and_fields};
use crate::commands::args::Args;
use crate::commands::attempt::Attempt;
use crate::keyspace::streams::StreamEditor;
use crate::keyspace::waiters::{Condition, Errand};
use crate::keyspace::{Key, Keyspace};
use crate::protocol::errors::{Error, Result};
use crate::protocol::reply::Reply;
use crate::values::Type;
use crate::values::stream::{Delivery, Entry, Group, Id, Stream};
use core::cmp::Reverse;
use core::ops::Range;
use core::time::Duration;
use machine::Piece;
use smallvec::SmallVec;
use std::collections::BinaryHeap;
use wire::resp::{Version, Writer};

const NEW_NEEDS_GROUP: Error = Error::new(
    "ERR The > ID can be specified only when calling XREADGROUP using the GROUP <group> <consumer> option.",
);

/// Returns the indexes of the keys, or an empty range if the request is invalid.
pub(super) fn key_positions(words: &[&[u8]]) -> Range<usize> {
    const OPTION_LENGTHS: [(&[u8], usize); 5] =
        [(b"BLOCK", 2), (b"CLAIM", 2), (b"COUNT", 2), (b"GROUP", 3), (b"NOACK", 1)];
    let mut index = 1;
    while let Some(word) = words.get(index) {
        let rest = words.len() - index - 1;
        match OPTION_LENGTHS.iter().find(|(name, _)| word.eq_ignore_ascii_case(name)) {
            Some((_, length)) => index += length,
            None if word.eq_ignore_ascii_case(b"STREAMS") && rest.is_multiple_of(2) => {
                return index + 1..index + 1 + rest / 2;
            }
            None => break,
        }
    }
    0..0
}

/// The options of a request.
#[derive(Debug)]
struct Read<'r> {
    /// The maximum number of entries to return for each stream.
    count: usize,
    /// The value of BLOCK in milliseconds, where 0 means no timeout.
    block_ms: Option<u64>,
    /// The names of the group and the consumer.
    member: Option<[&'r [u8]; 2]>,
    is_no_ack: bool,
    /// CLAIM: pending entries that have been idle for this long are delivered before the new entries.
    idle_min_ms: Option<u64>,
    now_ms: u64,
}

/// A stream, and where to read it.
#[derive(Clone, Copy, Debug)]
struct Source<'r> {
    key: Key<'r>,
    /// XREAD returns the entries after this ID. XREADGROUP returns the consumer's pending entries after this ID. The special ID [`NEW`]
    /// instead makes XREADGROUP return the entries that have not been delivered to the group yet.
    after: Id,
    has_reply: bool,
}

/// The ID that `>` stands for.
const NEW: Id = Id::MAX;

impl<'r> Read<'r> {
    fn parse(args: &Args<'r>, is_for_group: bool, now_ms: i64) -> Result<Self> {
        let only_for_group = |option| match is_for_group {
            true => Ok(()),
            false => Err(format!(
                "ERR The {option} option is only supported by XREADGROUP. You called XREAD instead."
            )),
        };
        let mut read = Self {
            count: usize::MAX,
            block_ms: None,
            member: None,
            is_no_ack: false,
            idle_min_ms: None,
            now_ms: now_ms as u64,
        };
        let mut index = 1;
        while !is_option(args, index, "STREAMS") {
            if is_option(args, index, "BLOCK") {
                read.block_ms = Some(timeout_ms(args, index + 1, now_ms)?);
                index += 2;
            } else if is_option(args, index, "COUNT") {
                read.count = parse::unlimited_if_zero(parse::clamped_count(args, index + 1)?);
                index += 2;
            } else if args.is(index, "GROUP") && index + 2 < args.len() {
                only_for_group("GROUP")?;
                read.member = Some([args.at(index + 1), args.at(index + 2)]);
                index += 3;
            } else if is_option(args, index, "CLAIM") {
                only_for_group("CLAIM")?;
                let idle_ms =
                    args.integer(index + 1).or(Err("ERR min-idle-time is not an integer or out of range"))?;
                read.idle_min_ms =
                    Some(idle_ms.try_into().or(Err("ERR min-idle-time must be a positive integer"))?);
                index += 2;
            } else if args.is(index, "NOACK") {
                only_for_group("NOACK")?;
                read.is_no_ack = true;
                index += 1;
            } else {
                return Err(Error::SYNTAX);
            }
        }
        if (args.len() - index).is_multiple_of(2) {
            let (name, symbol) = if is_for_group { ("xreadgroup", '>') } else { ("xread", '$') };
            let text = format!(
                "ERR Unbalanced '{name}' list of streams: for each stream key an ID or '{symbol}' must be specified."
            );
            return Err(text.into());
        }
        if is_for_group && read.member.is_none() {
            return Err("ERR Missing GROUP option for XREADGROUP".into());
        }
        Ok(read)
    }

    /// Looks up the streams of the request and resolves their IDs. When a blocked request is retried, keys that are locked or on another
    /// core are skipped.
    fn sources(
        &self,
        args: &Args<'r>,
        keyspace: &mut Keyspace<'_>,
        attempt: &Attempt<'_>,
    ) -> Result<SmallVec<Source<'r>, 4>> {
        let positions = key_positions(args.words);
        let mut sources = SmallVec::<Source<'r>, 4>::new();
        for index in positions.clone().filter(|index| attempt.may_use(args.at(*index))) {
            let key = args.key(index, keyspace);
            let (after, has_reply) =
                self.resolve(key.name, keyspace.stream(key)?, args.at(index + positions.len()))?;
            sources.push(Source { key, after, has_reply });
        }
        Ok(sources)
    }

    /// Handles an attempt that has found no entries. With BLOCK, the request waits for entries. Without BLOCK, the reply is a null array.
    fn block(
        &self,
        args: &Args<'_>,
        sources: &[Source<'_>],
        reply: &mut Reply<'_>,
        attempt: &mut Attempt<'_>,
    ) {
        let Some(timeout_ms) = self.block_ms else { return reply.resp().null_array() };
        let condition = Condition {
            keys: key_positions(args.words),
            destination: None,
            // XREADGROUP must also wake up when its stream is deleted, because the consumer then gets an error.
            wanted: self.member.is_none().then_some(Type::Stream),
            timeout: (timeout_ms > 0).then(|| Duration::from_millis(timeout_ms)),
            errand: self.idle_min_ms.map(|_| Errand::Poll),
        };
        let resolved =
            sources.iter().filter(|_| self.member.is_none() && matches!(attempt, Attempt::First(_)));
        let ids =
            resolved.map(|source| format!("{}-{}", source.after.ms, source.after.seq).into_bytes()).collect();
        attempt.block(condition, ids, reply);
    }

    /// Returns the ID that an argument such as `$`, `>` or `5-0` stands for, and whether the stream will appear in the reply.
    fn resolve(&self, key: &[u8], stream: Option<&Stream>, word: &[u8]) -> Result<(Id, bool)> {
        let has_entries_after = |id| stream.is_some_and(|stream| entries_after(stream, id).next().is_some());
        let Some([group, _]) = self.member else {
            let after = match word {
                b"$" => stream.map_or(Id::MIN, |stream| stream.counters().last_id),
                b"+" => stream.and_then(|stream| stream.entries().last()?.id.previous()).unwrap_or(Id::MIN),
                b">" => return Err(NEW_NEEDS_GROUP),
                _ => parse::id(word)?,
            };
            return Ok((after, has_entries_after(after)));
        };
        let missing = || no_key_or_group(key, group, " in XREADGROUP with GROUP option");
        let (stream, group) =
            stream.zip(stream.and_then(|stream| stream.group(group))).ok_or_else(missing)?;
        let after = match word {
            [symbol @ (b'$' | b'+')] => return Err(meaningless(char::from(*symbol))),
            b">" => NEW,
            _ => parse::id(word)?,
        };
        let has_claimable = || self.claimable(stream, group).next().is_some();
        Ok((after, after != NEW || has_entries_after(group.position.last_id) || has_claimable()))
    }

    /// Iterates over the pending entries that the option CLAIM selects, starting with those that have been idle longest.
    fn claimable(&self, stream: &Stream, group: &Group) -> impl Iterator<Item = Delivery> {
        let pending = self.idle_min_ms.into_iter().flat_map(|idle_min_ms| {
            let all = group.pending_from(Id::MIN).map(|pending| pending.delivery);
            all.filter(move |last| self.now_ms.saturating_sub(last.time_ms) >= idle_min_ms)
        });
        let mut idle: BinaryHeap<_> =
            pending.map(|last| Reverse((last.time_ms, last.id, last.count))).collect();
        core::iter::from_fn(move || idle.pop())
            .map(|Reverse((time_ms, id, count))| Delivery { id, time_ms, count })
            .filter(|last| stream.entries().get(last.id).is_some())
    }

    /// Writes the key and the entries of one stream. Returns false, and writes nothing, if the stream is left out of the reply.
    fn deliver(
        &self,
        source: Source<'_>,
        member: [&[u8]; 2],
        keyspace: &mut Keyspace<'_>,
        into: &mut Writer<'_>,
    ) -> Result<bool> {
        let now_ms = keyspace.clock_ms;
        keyspace.edit_stream(source.key, |editor| match source.after {
            NEW => self.deliver_new(source.key, member, editor, now_ms, into),
            _ => {
                self.deliver_again(source, member, editor, now_ms, into);
                true
            }
        })
    }

    fn deliver_new(
        &self,
        key: Key<'_>,
        [group, consumer]: [&[u8]; 2],
        editor: &mut StreamEditor<'_, '_>,
        now_ms: u64,
        into: &mut Writer<'_>,
    ) -> bool {
        let stream = editor.stream();
        let members = stream.group(group).expect("the group was resolved");
        let mut position = members.position;
        let claimed: Vec<Delivery> = self.claimable(stream, members).take(self.count).collect();
        let entries = entries_after(stream, position.last_id).take(self.count - claimed.len());
        let new_count = entries.clone().count();
        let has_entries = claimed.len() + new_count > 0;
        if has_entries {
            write_key(key, into);
            into.array(claimed.len() + new_count);
        }
        let mut deliveries = SmallVec::<Delivery, 16>::new();
        for last @ Delivery { id, time_ms, count } in claimed {
            let entry = stream.entries().get(id).expect("a claimable entry exists");
            self.write_delivered(entry, now_ms.saturating_sub(time_ms), count, into);
            deliveries.push(Delivery { id, time_ms: now_ms, count: last.next_count() });
        }
        let extent = Extent::of(stream);
        for entry @ Entry { id, .. } in entries {
            self.write_delivered(entry, 0, 0, into);
            position = extent.advance(position, id);
            deliveries.extend((!self.is_no_ack).then_some(Delivery { id, time_ms: now_ms, count: 1 }));
        }
        if new_count > 0 {
            editor.set_group(group, position);
        }
        note_attempt(editor, group, consumer, now_ms, !deliveries.is_empty());
        editor.assign(group, consumer, &deliveries);
        has_entries
    }

    /// With the option CLAIM, an entry is followed by its idle time and by the number of its earlier deliveries.
    fn write_delivered(&self, entry: Entry<'_>, idle_ms: u64, deliveries: u64, into: &mut Writer<'_>) {
        if self.idle_min_ms.is_none() {
            return write_entry(entry, into);
        }
        into.array(4);
        write_id_and_fields(entry, into);
        into.integer(idle_ms as i64);
        into.integer(deliveries as i64);
    }

    fn deliver_again(
        &self,
        source: Source<'_>,
        [group, consumer]: [&[u8]; 2],
        editor: &mut StreamEditor<'_, '_>,
        now_ms: u64,
        into: &mut Writer<'_>,
    ) {
        note_attempt(editor, group, consumer, now_ms, false);
        let stream = editor.stream();
        let members = stream.group(group).expect("the group was resolved");
        let owner = members.consumer(consumer).expect("`note_attempt` has created the consumer");
        let start = source.after.next().expect("`deliver_new` handles `Id::MAX`, which stands for `>`");
        let pending = members.pending_of(owner, start).take(self.count).map(|pending| pending.delivery);
        write_key(source.key, into);
        into.array(pending.clone().count());
        let mut deliveries = Vec::new();
        for last @ Delivery { id, .. } in pending {
            if let Some(entry) = stream.entries().get(id) {
                write_entry(entry, into);
                deliveries.push(Delivery { id, time_ms: now_ms, count: last.next_count() });
            } else {
                into.array(2);
                write_id(id, into);
                into.null_array();
            }
        }
        editor.assign(group, consumer, &deliveries);
    }
}

fn timeout_ms(args: &Args<'_>, index: usize, now_ms: i64) -> Result<u64> {
    let timeout_ms = args.timeout_ms(index)?;
    now_ms.checked_add_unsigned(timeout_ms).ok_or("ERR timeout is out of range")?;
    Ok(timeout_ms)
}

fn meaningless(symbol: char) -> Error {
    format!(
        "ERR The {symbol} ID is meaningless in the context of XREADGROUP: you want to read the history of this consumer by specifying a \
         proper ID, or use the > ID to get new messages. The {symbol} ID would just return an empty result set."
    )
    .into()
}

fn entries_after(stream: &Stream, id: Id) -> impl Iterator<Item = Entry<'_>> + Clone {
    // If the reader has already seen the stream's last ID, the search for the next entry is skipped.
    let start = id.next().filter(|_| id < stream.counters().last_id);
    start.map(|start| stream.entries().range(start, Id::MAX)).into_iter().flatten()
}

fn write_key(key: Key<'_>, into: &mut Writer<'_>) {
    if into.version() == Version::Two {
        into.array(2);
    }
    into.bulk(key.name);
}

pub(super) fn xread(
    args: &Args<'_>,
    keyspace: &mut Keyspace<'_>,
    reply: &mut Reply<'_>,
    attempt: &mut Attempt<'_>,
) -> Result {
    let read = Read::parse(args, false, keyspace.now_ms())?;
    let mut sources = read.sources(args, keyspace, attempt)?;
    if !(sources.iter().any(|source| source.has_reply) && attempt.claim()) {
        read.block(args, &sources, reply, attempt);
        return Ok(());
    }
    sources.retain(|source| source.has_reply);
    write_header(sources.len(), reply);
    for Source { key, after, .. } in sources {
        write_key(key, &mut reply.resp());
        let start = after.next().expect("the stream has a later entry");
        Selection { start, end: Id::MAX, count: read.count, is_reversed: false }
            .write(key, keyspace, reply)?;
    }
    Ok(())
}

pub(super) fn xreadgroup(
    args: &Args<'_>,
    keyspace: &mut Keyspace<'_>,
    reply: &mut Reply<'_>,
    attempt: &mut Attempt<'_>,
) -> Result {
    let read = Read::parse(args, true, keyspace.now_ms())?;
    let member = read.member.expect("the parser requires GROUP");
    let sources = read.sources(args, keyspace, attempt)?;
    let is_claimed = sources.iter().any(|source| source.has_reply) && attempt.claim();
    // If a blocked request is woken but has nothing to deliver, it must change nothing. The first attempt continues even without entries,
    // because it must create the consumer.
    if !is_claimed && matches!(attempt, Attempt::Wake { .. }) {
        return Ok(());
    }
    // The reply begins with the number of streams, which is known only after all of them have been read. The rest of the reply is therefore
    // collected in `body` first.
    let mut body = Vec::new();
    let mut count = 0;
    for source in sources {
        if body.len() > args.limits.reply_max {
            // The entries in `body` are already recorded as delivered, so the request must not fail. The other streams are left unread.
            break;
        }
        count += usize::from(read.deliver(
            source,
            member,
            keyspace,
            &mut Writer::new(&mut body, reply.version()),
        )?);
    }
    if count == 0 {
        read.block(args, &[], reply, attempt);
    } else {
        write_header(count, reply);
        reply.raw(Piece::Bytes(&body));
    }
    Ok(())
}

fn write_header(streams: usize, reply: &mut Reply<'_>) {
    match reply.version() {
        Version::Two => reply.array(streams),
        Version::Three => reply.resp().map(streams),
    }
}
