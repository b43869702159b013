//! The commands on lists.

use crate::commands::args::Args;
use crate::commands::attempt::Attempt;
use crate::commands::long_replies::continue_later;
use crate::commands::pops::{self, MultiPop};
use crate::commands::row::*;
use crate::config::keyspace_events::Class;
use crate::keyspace::Keyspace;
use crate::keyspace::effect::Pivot;
use crate::keyspace::lists::ListEditor;
use crate::keyspace::waiters::Condition;
use crate::protocol::continuation::Output;
use crate::protocol::errors::{Error, Result};
use crate::protocol::reply::Reply;
use crate::values::Type;
use crate::values::element::Element;
use crate::values::list::End::{self, Back, Front};
use crate::values::list::ListRef;
use core::ops::Range;

const ENDS: &[(&str, End)] = &[("LEFT", Front), ("RIGHT", Back)];
const MOVES: &[KeySpec] = &[key(1, "RW access delete"), key(2, "RW insert")];

#[rustfmt::skip]
pub(super) const FAMILY: Family = Family { group: "list", categories: &["list"], commands: &[
    blocking("blmove", 6, WRITE | DENYOOM | COPIES, MOVES, |a, k, r, t| blocking_move(a, k, r, t, end(a, 3)?, end(a, 4)?), "Like LMOVE, but waits for an element."),
    blocking("blmpop", -5, WRITE, &[counted_at(2, "RW access delete")], blmpop, "Like LMPOP, but waits for an element."),
    blocking("blpop", -3, WRITE, POPS_ANY, |a, k, r, t| blocking_pop(a, k, r, t, Front), "Removes and returns the first element of a list, and waits if there is none."),
    blocking("brpop", -3, WRITE, POPS_ANY, |a, k, r, t| blocking_pop(a, k, r, t, Back), "Removes and returns the last element of a list, and waits if there is none."),
    blocking("brpoplpush", 4, WRITE | DENYOOM | COPIES, MOVES, |a, k, r, t| blocking_move(a, k, r, t, Back, Front), "Like RPOPLPUSH, but waits for an element."),
    on_keys("lindex", 3, READONLY, READS, lindex, "Returns the element at an index."),
    on_keys("linsert", 5, WRITE | DENYOOM, INSERTS, linsert, "Inserts an element before or after another one."),
    on_keys("llen", 2, READONLY | FAST, INSPECTS, llen, "Returns the length of a list."),
    on_keys("lmove", 5, WRITE | DENYOOM | COPIES, MOVES, |a, k, r| move_element(a, k, r, end(a, 3)?, end(a, 4)?), "Moves an element from an end of one list to an end of another."),
    on_keys("lmpop", -4, WRITE, &[counted(1, "RW access delete")], lmpop, "Removes and returns elements of the first non-empty list."),
    on_keys("lpop", -2, WRITE | FAST, READS_AND_DELETES, |a, k, r| pop(a, k, r, Front), "Removes and returns the first elements of a list."),
    on_keys("lpos", -3, READONLY, READS, lpos, "Returns the indexes of matching elements."),
    on_keys("lpush", -3, WRITE | DENYOOM | FAST, INSERTS, |a, k, r| push(a, k, r, Front, true), "Adds elements to the front of a list."),
    on_keys("lpushx", -3, WRITE | DENYOOM | FAST, INSERTS, |a, k, r| push(a, k, r, Front, false), "Adds elements to the front of a list that exists."),
    on_keys("lrange", 4, READONLY, READS, lrange, "Returns a range of elements."),
    on_keys("lrem", 4, WRITE, DELETES, lrem, "Removes elements that have a given value."),
    on_keys("lset", 4, WRITE | DENYOOM, UPDATES, lset, "Replaces the element at an index."),
    on_keys("ltrim", 4, WRITE, DELETES, ltrim, "Keeps only a range of elements."),
    on_keys("rpop", -2, WRITE | FAST, READS_AND_DELETES, |a, k, r| pop(a, k, r, Back), "Removes and returns the last elements of a list."),
    on_keys("rpoplpush", 3, WRITE | DENYOOM | COPIES, MOVES, |a, k, r| move_element(a, k, r, Back, Front), "Moves the last element of one list to the front of another."),
    on_keys("rpush", -3, WRITE | DENYOOM | FAST, INSERTS, |a, k, r| push(a, k, r, Back, true), "Adds elements to the back of a list."),
    on_keys("rpushx", -3, WRITE | DENYOOM | FAST, INSERTS, |a, k, r| push(a, k, r, Back, false), "Adds elements to the back of a list that exists."),
]};

fn end(args: &Args<'_>, index: usize) -> Result<End> {
    args.choice(index, ENDS).ok_or(Error::SYNTAX)
}

fn push_event(end: End) -> &'static str {
    if end == Front { "lpush" } else { "rpush" }
}

/// Converts an index to a position from the front. A negative index counts from the back.
fn position(index: i64, length: usize) -> Option<usize> {
    usize::try_from(if index < 0 { index + length as i64 } else { index }).ok()
}

/// Converts an inclusive first and last index to a range of positions within the list.
fn range(first: i64, last: i64, length: usize) -> Range<usize> {
    let start = position(first, length).unwrap_or(0).min(length);
    start..position(last, length).map_or(0, |last| last + 1).clamp(start, length)
}

/// Writes an element or null.
#[inline]
pub(super) fn write_element(element: Option<Element<'_>>, reply: &mut Reply<'_>) {
    match element {
        Some(element) => element.with_bytes(|bytes| reply.bulk(bytes)),
        None => reply.null(),
    }
}

fn llen(args: &Args<'_>, keyspace: &mut Keyspace<'_>, reply: &mut Reply<'_>) -> Result {
    reply.count(keyspace.list(args.key(1, keyspace))?.len());
    Ok(())
}

#[inline]
fn push(
    args: &Args<'_>,
    keyspace: &mut Keyspace<'_>,
    reply: &mut Reply<'_>,
    end: End,
    creates: bool,
) -> Result {
    keyspace.edit_list(args.key(1, keyspace), |list| {
        if creates || list.len() > 0 {
            args.from(2).for_each(|element| list.push(end, element));
            list.notify(push_event(end));
        }
        reply.count(list.len());
    })
}

#[inline]
fn pop(args: &Args<'_>, keyspace: &mut Keyspace<'_>, reply: &mut Reply<'_>, end: End) -> Result {
    let count = match args.len() {
        2 => None,
        3 => Some(args.count(2, 0, "ERR value is out of range, must be positive")?),
        _ => return Err(args.wrong_arity()),
    };
    keyspace.edit_list(args.key(1, keyspace), |list| match count {
        None => {
            write_element(list.list().peek(end), reply);
            list.pop(end, 1);
        }
        Some(_) if list.len() == 0 => reply.resp().null_array(),
        Some(count) => pop_many(list, end, count, reply),
    })
}

fn pop_many(list: &mut ListEditor<'_, '_>, end: End, count: usize, reply: &mut Reply<'_>) {
    reply.array(count.min(list.len()));
    ListRef::Chunked(list.list())
        .iter_at(end)
        .take(count)
        .for_each(|element| write_element(Some(element), reply));
    list.pop(end, count);
}

/// `BLPOP key … timeout` and BRPOP.
fn blocking_pop(
    args: &Args<'_>,
    keyspace: &mut Keyspace<'_>,
    reply: &mut Reply<'_>,
    attempt: &mut Attempt<'_>,
    end: End,
) -> Result {
    let last = args.len() - 1;
    let condition = pops::condition(1..last, Type::List, args.at(last), keyspace.now_ms())?;
    if matches!(attempt, Attempt::First(_)) {
        keyspace.confirm_jobs(&args.words[1..last]);
    }
    let Some(key) = attempt.source(condition, args, keyspace, reply)? else { return Ok(()) };
    reply.array(2);
    reply.bulk(key.name);
    let is_job = !matches!(attempt, Attempt::Immediate) && keyspace.is_job_queue(key.name);
    let job = keyspace.edit_list(key, |list| {
        let element = list.list().peek(end);
        write_element(element, reply);
        let job = element.filter(|_| is_job).map(Element::to_vec);
        list.pop(end, 1);
        job
    })?;
    if let Some(job) = job {
        keyspace.add_pending_job(key, end, job.into());
    }
    Ok(())
}

/// `LMPOP numkeys key … LEFT|RIGHT [COUNT count]`.
fn lmpop(args: &Args<'_>, keyspace: &mut Keyspace<'_>, reply: &mut Reply<'_>) -> Result {
    pop_from_first(MultiPop::parse(args, 1, ENDS)?, b"0", args, keyspace, reply, &mut Attempt::Immediate)
}

/// `BLMPOP timeout numkeys key … LEFT|RIGHT [COUNT count]`.
fn blmpop(
    args: &Args<'_>,
    keyspace: &mut Keyspace<'_>,
    reply: &mut Reply<'_>,
    attempt: &mut Attempt<'_>,
) -> Result {
    pop_from_first(MultiPop::parse(args, 2, ENDS)?, args.at(1), args, keyspace, reply, attempt)
}

fn pop_from_first(
    MultiPop { keys, end, count }: MultiPop<End>,
    timeout: &[u8],
    args: &Args<'_>,
    keyspace: &mut Keyspace<'_>,
    reply: &mut Reply<'_>,
    attempt: &mut Attempt<'_>,
) -> Result {
    let condition = pops::condition(keys, Type::List, timeout, keyspace.now_ms())?;
    let Some(key) = attempt.source(condition, args, keyspace, reply)? else { return Ok(()) };
    reply.array(2);
    reply.bulk(key.name);
    keyspace.edit_list(key, |list| pop_many(list, end, count, reply))
}

/// BLMOVE and BRPOPLPUSH, whose last word is the timeout.
fn blocking_move(
    args: &Args<'_>,
    keyspace: &mut Keyspace<'_>,
    reply: &mut Reply<'_>,
    attempt: &mut Attempt<'_>,
    from: End,
    to: End,
) -> Result {
    let condition = pops::condition(1..2, Type::List, args.at(args.len() - 1), keyspace.now_ms())?;
    match attempt.source(Condition { destination: Some(2), ..condition }, args, keyspace, reply)? {
        Some(_) => move_element(args, keyspace, reply, from, to),
        None => Ok(()),
    }
}

fn move_element(
    args: &Args<'_>,
    keyspace: &mut Keyspace<'_>,
    reply: &mut Reply<'_>,
    from: End,
    to: End,
) -> Result {
    let source = args.key(1, keyspace);
    let element = keyspace.list_end(source, from)?.map(Element::to_vec);
    if let Some(element) = &element {
        // Push before popping, for two reasons. The push fails if the destination has another type, and the source must then be unchanged.
        // Also, if the source and the destination are the same list, popping first could empty the list, which would then lose its expiry.
        let destination = args.key(2, keyspace);
        keyspace.edit_list(destination, |list| {
            list.push(to, element);
            list.notify(push_event(to));
        })?;
        keyspace.edit_list(source, |list| list.pop(from, 1))?;
    }
    reply.optional(element.as_deref());
    Ok(())
}

fn lindex(args: &Args<'_>, keyspace: &mut Keyspace<'_>, reply: &mut Reply<'_>) -> Result {
    let list = keyspace.list(args.key(1, keyspace))?;
    let index = if list.len() > 0 { position(args.integer(2)?, list.len()) } else { None };
    write_element(index.and_then(|index| list.iter_from(index).next()), reply);
    Ok(())
}

fn lrange(args: &Args<'_>, keyspace: &mut Keyspace<'_>, reply: &mut Reply<'_>) -> Result {
    let (first, last) = (args.integer(2)?, args.integer(3)?);
    let key = args.key(1, keyspace);
    let list = keyspace.list(key)?;
    let mut left = range(first, last, list.len());
    reply.array(left.len());
    let mut step = move |list: ListRef<'_>, output: &mut Output<'_>| {
        left.start += output.fill(list.iter_from(left.start).take(left.len()), |element, into| {
            element.with_bytes(|bytes| into.bulk(bytes))
        });
        left.len()
    };
    if let left @ 1.. = step(list, &mut reply.first_step()) {
        continue_later(key, keyspace, reply, left, move |list, output| {
            step(ListRef::Chunked(list), output) == 0
        });
    }
    Ok(())
}

fn ltrim(args: &Args<'_>, keyspace: &mut Keyspace<'_>, reply: &mut Reply<'_>) -> Result {
    let (first, last) = (args.integer(2)?, args.integer(3)?);
    let key = args.key(1, keyspace);
    let is_all_kept = keyspace.edit_list(key, |list| {
        let kept = range(first, last, list.len());
        let is_all_kept = list.len() > 0 && kept.len() == list.len();
        list.trim(Back, list.len() - kept.end);
        list.trim(Front, kept.start);
        list.notify("ltrim");
        is_all_kept
    })?;
    if is_all_kept {
        // Redis publishes the event even if no element was removed.
        keyspace.notify(Class::LIST, "ltrim", key);
    }
    reply.ok();
    Ok(())
}

fn lset(args: &Args<'_>, keyspace: &mut Keyspace<'_>, reply: &mut Reply<'_>) -> Result {
    keyspace.edit_list(args.key(1, keyspace), |list| {
        if list.len() == 0 {
            return Err(Error::NO_SUCH_KEY);
        }
        if !position(args.integer(2)?, list.len()).is_some_and(|index| list.set(index, args.at(3))) {
            return Err("ERR index out of range".into());
        }
        list.notify("lset");
        reply.ok();
        Ok(())
    })?
}

fn linsert(args: &Args<'_>, keyspace: &mut Keyspace<'_>, reply: &mut Reply<'_>) -> Result {
    let side = args.choice(2, &[("BEFORE", Front), ("AFTER", Back)]).ok_or(Error::SYNTAX)?;
    keyspace.edit_list(args.key(1, keyspace), |list| {
        let wanted = Element::new(args.at(3));
        let pivot = ListRef::Chunked(list.list()).iter().position(|element| element.equals(wanted));
        match pivot {
            Some(pivot) => {
                list.insert(pivot + usize::from(side == Back), args.at(4), Some(Pivot(side, args.at(3))))
            }
            None if list.len() > 0 => return reply.integer(-1),
            None => {}
        }
        list.notify("linsert");
        reply.count(list.len());
    })
}

fn lrem(args: &Args<'_>, keyspace: &mut Keyspace<'_>, reply: &mut Reply<'_>) -> Result {
    let count = args.negatable_integer(2)?;
    let end = if count < 0 { Back } else { Front };
    let count_max = if count == 0 { usize::MAX } else { count.unsigned_abs() as usize };
    keyspace.edit_list(args.key(1, keyspace), |list| {
        reply.count(list.remove_equal(end, count_max, args.at(3)));
        list.notify("lrem");
    })
}

/// `LPOS key element [RANK rank] [COUNT count] [MAXLEN length]`.
fn lpos(args: &Args<'_>, keyspace: &mut Keyspace<'_>, reply: &mut Reply<'_>) -> Result {
    const ZERO_RANK: &str = "ERR RANK can't be zero: use 1 to start from the first match, 2 from the second ... or use \
                             negative to start from the end of the list";
    let or_unlimited = |count: usize| if count == 0 { usize::MAX } else { count };
    let (mut rank, mut count, mut length_max) = (1, None, 0);
    for index in (3..args.len()).step_by(2) {
        args.get(index + 1).ok_or(Error::SYNTAX)?;
        if args.is(index, "RANK") {
            rank = Some(args.negatable_integer(index + 1)?).filter(|rank| *rank != 0).ok_or(ZERO_RANK)?;
        } else if args.is(index, "COUNT") {
            count = Some(args.count(index + 1, 0, "ERR COUNT can't be negative")?);
        } else if args.is(index, "MAXLEN") {
            length_max = args.count(index + 1, 0, "ERR MAXLEN can't be negative")?;
        } else {
            return Err(Error::SYNTAX);
        }
    }
    let list = keyspace.list(args.key(1, keyspace))?;
    let length = list.len();
    let elements = list.iter_at(if rank < 0 { Back } else { Front }).take(or_unlimited(length_max));
    let wanted = Element::new(args.at(2));
    let indexes: Vec<usize> = (elements.enumerate())
        .filter(|(_, element)| element.equals(wanted))
        .map(|(step, _)| if rank < 0 { length - 1 - step } else { step })
        .skip(rank.unsigned_abs() as usize - 1)
        .take(count.map_or(1, or_unlimited))
        .collect();
    match count {
        Some(_) => reply.array(indexes.len()),
        None if indexes.is_empty() => reply.null(),
        None => {}
    }
    indexes.into_iter().for_each(|index| reply.count(index));
    Ok(())
}
