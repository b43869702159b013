//! XCLAIM and XAUTOCLAIM. Both decide what to claim, write the reply, and only then change the group.

use super::groups::note_attempt;
use super::parse::{self, is_option};
use super::replies::{no_key_or_group, quoted, write_array, write_entry, write_id};
use crate::commands::args::Args;
use crate::keyspace::Keyspace;
use crate::keyspace::streams::StreamEditor;
use crate::protocol::errors::{Error, Result};
use crate::protocol::reply::Reply;
use crate::values::stream::{Delivery, Entry, Group, Id, Position, Stream};
use std::collections::BTreeMap;
use wire::resp::Writer;

/// XAUTOCLAIM examines at most `COUNT * ATTEMPTS_PER_CLAIM` pending entries, even if it has claimed fewer than COUNT by then.
const ATTEMPTS_PER_CLAIM: usize = 10;
/// The greatest COUNT that Redis accepts for XAUTOCLAIM.
const COUNT_MAX: usize = i64::MAX as usize / 16;

/// The options that decide whether and how a pending entry is claimed.
#[derive(Debug, Default)]
struct Rules {
    now_ms: u64,
    idle_min_ms: u64,
    /// The delivery time that claimed entries get.
    time_ms: u64,
    retry_count: Option<u64>,
    is_just_id: bool,
}

impl Rules {
    fn parse(args: &Args<'_>, now_ms: u64, command: &str) -> Result<Self> {
        let idle_min_ms = parse::clamped_count(args, 4)
            .map_err(|_| format!("ERR Invalid min-idle-time argument for {command}"))?;
        Ok(Self { now_ms, idle_min_ms: idle_min_ms as u64, time_ms: now_ms, ..Self::default() })
    }

    fn is_idle(&self, last: &Delivery) -> bool {
        self.now_ms.saturating_sub(last.time_ms) >= self.idle_min_ms
    }

    fn redeliver(&self, last: Delivery) -> Delivery {
        let count = self.retry_count.unwrap_or(if self.is_just_id { last.count } else { last.next_count() });
        Delivery { id: last.id, time_ms: self.time_ms, count }
    }

    fn write(&self, entry: Entry<'_>, into: &mut Writer<'_>) {
        if self.is_just_id { write_id(entry.id, into) } else { write_entry(entry, into) }
    }
}

/// The arguments of XCLAIM.
#[derive(Debug)]
struct ClaimRequest {
    rules: Rules,
    ids: Vec<Id>,
    /// FORCE: an entry is claimed even if it is not pending.
    is_forced: bool,
    /// LASTID: if the group's last delivered ID is lower than this ID, it is raised to this ID.
    last_id: Id,
}

impl ClaimRequest {
    fn parse(args: &Args<'_>, now_ms: u64) -> Result<Self> {
        let rules = Rules::parse(args, now_ms, "XCLAIM")?;
        let ids = args.from(5).map_while(|word| parse::id(word).ok()).collect();
        let mut claim = Self { rules, ids, is_forced: false, last_id: Id::MIN };
        let mut index = 5 + claim.ids.len();
        while index < args.len() {
            index += claim.parse_option(args, index)?;
        }
        Ok(claim)
    }

    /// Parses the option at `index`, and returns the number of words that it occupies.
    fn parse_option(&mut self, args: &Args<'_>, index: usize) -> Result<usize> {
        let now_ms = self.rules.now_ms;
        let number = |name| {
            args.integer(index + 1).map_err(|_| format!("ERR Invalid {name} option argument for XCLAIM"))
        };
        // The client's clock may be wrong, so a time that is not in the past counts as now.
        let past = |time_ms: i64| now_ms.min(time_ms as u64);
        if args.is(index, "FORCE") {
            self.is_forced = true;
            return Ok(1);
        } else if args.is(index, "JUSTID") {
            self.rules.is_just_id = true;
            return Ok(1);
        } else if is_option(args, index, "IDLE") {
            self.rules.time_ms = past((now_ms as i64).wrapping_sub(number("IDLE")?));
        } else if is_option(args, index, "TIME") {
            self.rules.time_ms = past(number("TIME")?);
        } else if is_option(args, index, "RETRYCOUNT") {
            self.rules.retry_count = number("RETRYCOUNT")?.try_into().ok();
        } else if is_option(args, index, "LASTID") {
            self.last_id = parse::id(args.at(index + 1))?;
        } else {
            return Err(format!("ERR Unrecognized XCLAIM option {}", quoted(args.at(index))).into());
        }
        Ok(2)
    }
}

fn existing_group<'s>(args: &Args<'_>, stream: &'s Stream) -> Result<&'s Group> {
    stream.group(args.at(2)).ok_or_else(|| no_key_or_group(args.at(1), args.at(2), ""))
}

/// Gives the claimed entries to the consumer. The pending entries in `deleted` are dropped, because the stream no longer has them.
fn commit(
    args: &Args<'_>,
    editor: &mut StreamEditor<'_, '_>,
    now_ms: u64,
    claimed: &[Delivery],
    deleted: &[Id],
) {
    let (group, consumer) = (args.at(2), args.at(3));
    note_attempt(editor, group, consumer, now_ms, !claimed.is_empty());
    editor.assign(group, consumer, claimed);
    editor.acknowledge(group, deleted);
}

pub(super) fn xclaim(args: &Args<'_>, keyspace: &mut Keyspace<'_>, reply: &mut Reply<'_>) -> Result {
    let now_ms = keyspace.clock_ms;
    keyspace.edit_stream(args.key(1, keyspace), |editor| {
        let stream = editor.stream();
        let group = existing_group(args, stream)?;
        let ClaimRequest { rules, ids, is_forced, last_id } = ClaimRequest::parse(args, now_ms)?;
        // If the request repeats an ID, the entry is claimed again. The second claim sees the delivery time and count that the first claim
        // has set.
        let mut claimed = BTreeMap::new();
        let (mut entries, mut deleted) = (Vec::new(), Vec::new());
        for id in ids {
            let Some(entry) = stream.entries().get(id) else {
                deleted.push(id);
                continue;
            };
            let last = match claimed.get(&id).or(group.pending(id).map(|pending| &pending.delivery)) {
                Some(last) if rules.is_idle(last) => *last,
                None if is_forced => Delivery { id, time_ms: now_ms, count: 1 },
                _ => continue,
            };
            claimed.insert(id, rules.redeliver(last));
            entries.push(entry);
        }
        reply.array(entries.len());
        for entry in entries {
            reply.check_length(args.limits.reply_max)?;
            rules.write(entry, &mut reply.resp());
        }
        if last_id > group.position.last_id {
            editor.set_group(args.at(2), Position { last_id, ..group.position });
        }
        commit(args, editor, now_ms, &Vec::from_iter(claimed.into_values()), &deleted);
        Ok(())
    })?
}

pub(super) fn xautoclaim(args: &Args<'_>, keyspace: &mut Keyspace<'_>, reply: &mut Reply<'_>) -> Result {
    const INVALID_COUNT: &str = "ERR COUNT must be > 0";
    let mut rules = Rules::parse(args, keyspace.clock_ms, "XAUTOCLAIM")?;
    let start = parse::start(args.at(5))?;
    let mut count = 100;
    let mut index = 6;
    while index < args.len() {
        if is_option(args, index, "COUNT") {
            index += 1;
            count = args.count(index, 1, INVALID_COUNT)?;
            if count > COUNT_MAX {
                return Err(INVALID_COUNT.into());
            }
        } else if args.is(index, "JUSTID") {
            rules.is_just_id = true;
        } else {
            return Err(Error::SYNTAX);
        }
        index += 1;
    }
    keyspace.edit_stream(args.key(1, keyspace), |editor| {
        let stream = editor.stream();
        let mut pending = existing_group(args, stream)?.pending_from(start).map(|pending| pending.delivery);
        let (mut claimed, mut entries, mut deleted) = (Vec::new(), Vec::new(), Vec::new());
        for last in pending.by_ref().take(count * ATTEMPTS_PER_CLAIM) {
            match stream.entries().get(last.id) {
                Some(entry) if rules.is_idle(&last) => {
                    claimed.push(rules.redeliver(last));
                    entries.push(entry);
                }
                Some(_) => {}
                None => deleted.push(last.id),
            }
            if claimed.len() + deleted.len() == count {
                break;
            }
        }
        let next = { pending }.next().map_or(Id::MIN, |next| next.id);
        let into = &mut reply.resp();
        into.array(3);
        write_id(next, into);
        write_array(entries.iter(), into, |entry, into| rules.write(*entry, into));
        write_array(deleted.iter().copied(), into, write_id);
        commit(args, editor, rules.now_ms, &claimed, &deleted);
        Ok(())
    })?
}
