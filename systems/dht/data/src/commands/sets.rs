//! The commands on sets.

use crate::commands::args::Args;
use crate::commands::long_replies::continue_later;
use crate::commands::random_elements::{Population, Selection};
use crate::commands::row::*;
use crate::commands::scan::{ScanOptions, parse_cursor};
use crate::config::keyspace_events::Class;
use crate::keyspace::sets::Sets;
use crate::keyspace::{Key, Keyspace};
use crate::protocol::continuation::STEP_BYTES;
use crate::protocol::errors::{Error, Result};
use crate::protocol::reply::Reply;
use crate::values::element::Element;
use crate::values::set::{Set, SetRef};
use crate::values::set_algebra::{Combined, difference, intersect, intersection, union};
use core::ops::{ControlFlow, Range};
use machine::Rng;
use smallvec::SmallVec;

const READS_ALL: &[KeySpec] = &[every(1, "RO access")];
const COUNTS_ALL: &[KeySpec] = &[counted(1, "RO access")];
const SOURCES: KeySpec = KeySpec { begin: 2, ..every(1, "RO access") };
const STORES: &[KeySpec] = &[key(1, "OW update"), SOURCES];
const MOVES: &[KeySpec] = &[key(1, "RW access delete"), key(2, "RW insert")];

#[rustfmt::skip]
pub(super) const FAMILY: Family = Family { group: "set", categories: &["set"], commands: &[
    on_keys("sadd", -3, WRITE | DENYOOM | FAST | ON_FIELD, INSERTS, sadd, "Adds members to a set."),
    on_keys("scard", 2, READONLY | FAST, INSPECTS, scard, "Returns the number of members."),
    on_keys("sdiff", -2, READONLY, READS_ALL, |a, k, r| combine(a, k, r, difference), "Returns the members that only the first set has."),
    on_keys("sdiffstore", -3, WRITE | DENYOOM, STORES, |a, k, r| store(a, k, r, difference, "sdiffstore"), "Stores the difference of sets."),
    on_keys("sinter", -2, READONLY, READS_ALL, sinter, "Returns the members that all sets have."),
    on_keys("sintercard", -3, READONLY, COUNTS_ALL, sintercard, "Returns the number of members that all sets have."),
    on_keys("sinterstore", -3, WRITE | DENYOOM, STORES, |a, k, r| store(a, k, r, intersection, "sinterstore"), "Stores the intersection of sets."),
    on_keys("sismember", 3, READONLY | FAST | ON_FIELD, INSPECTS, sismember, "Returns whether a set has a member."),
    on_keys("smembers", 2, READONLY, READS, smembers, "Returns all members of a set."),
    on_keys("smismember", -3, READONLY | FAST | ON_FIELD, READS, smismember, "Returns whether a set has each of several members."),
    on_keys("smove", 4, WRITE | FAST, MOVES, smove, "Moves a member from one set to another."),
    on_keys("spop", -2, WRITE | FAST, READS_AND_DELETES, spop, "Removes random members and returns them."),
    on_keys("srandmember", -2, READONLY, READS, srandmember, "Returns random members of a set."),
    on_keys("srem", -3, WRITE | FAST | ON_FIELD, DELETES, srem, "Removes members from a set."),
    on_keys("sscan", -3, READONLY, READS, sscan, "Iterates over the members of a set."),
    on_keys("sunion", -2, READONLY, READS_ALL, |a, k, r| combine(a, k, r, union), "Returns the members that any of the sets has."),
    on_keys("sunionstore", -3, WRITE | DENYOOM, STORES, |a, k, r| store(a, k, r, union, "sunionstore"), "Stores the union of sets."),
]};

/// Computes a new set from several sets. The second argument is the hash seed of the new set.
type Operation = for<'a> fn(&mut [SetRef<'a>], u64) -> Combined<'a>;

#[inline]
fn write_member(member: Element<'_>, reply: &mut Reply<'_>) {
    member.with_bytes(|bytes| reply.bulk(bytes));
}

fn write_set(set: SetRef<'_>, reply: &mut Reply<'_>) {
    reply.resp().set(set.len());
    set.for_each(|member| reply.bulk(member));
}

fn sadd(args: &Args<'_>, keyspace: &mut Keyspace<'_>, reply: &mut Reply<'_>) -> Result {
    let key = args.key(1, keyspace);
    keyspace.edit_set(key, |set| {
        reply.count(set.insert_all(args.words[2..].iter().copied()));
        set.notify("sadd");
    })
}

fn srem(args: &Args<'_>, keyspace: &mut Keyspace<'_>, reply: &mut Reply<'_>) -> Result {
    let key = args.key(1, keyspace);
    keyspace.edit_set(key, |set| {
        reply.count(args.from(2).filter(|member| set.remove(member)).count());
        set.notify("srem");
    })
}

fn scard(args: &Args<'_>, keyspace: &mut Keyspace<'_>, reply: &mut Reply<'_>) -> Result {
    reply.count(keyspace.set(args.key(1, keyspace))?.len());
    Ok(())
}

fn sismember(args: &Args<'_>, keyspace: &mut Keyspace<'_>, reply: &mut Reply<'_>) -> Result {
    reply.integer(keyspace.set(args.key(1, keyspace))?.contains(args.at(2)));
    Ok(())
}

fn smismember(args: &Args<'_>, keyspace: &mut Keyspace<'_>, reply: &mut Reply<'_>) -> Result {
    let set = keyspace.set(args.key(1, keyspace))?;
    reply.array(args.len() - 2);
    args.from(2).for_each(|member| reply.integer(set.contains(member)));
    Ok(())
}

fn smembers(args: &Args<'_>, keyspace: &mut Keyspace<'_>, reply: &mut Reply<'_>) -> Result {
    write_stored_set(args.key(1, keyspace), keyspace, reply, Keyspace::set)
}

fn write_stored_set<'s>(
    key: Key<'_>,
    keyspace: &mut Keyspace<'s>,
    reply: &mut Reply<'_>,
    look_up: for<'k> fn(&'k mut Keyspace<'s>, Key<'_>) -> Result<SetRef<'k>>,
) -> Result {
    let set = look_up(keyspace, key)?;
    if !matches!(set, SetRef::Table(table) if table.bytes() > STEP_BYTES) {
        write_set(set, reply);
        return Ok(());
    }
    let count = set.len();
    reply.resp().set(count);
    let mut cursor = 0;
    continue_later(key, keyspace, reply, count, move |copy: &mut Set, output| {
        copy.drain_some(&mut cursor, |member| {
            output.resp().bulk(member);
            !output.is_full()
        })
    });
    Ok(())
}

fn smove(args: &Args<'_>, keyspace: &mut Keyspace<'_>, reply: &mut Reply<'_>) -> Result {
    let [from, to] = [1, 2].map(|index| args.key(index, keyspace));
    let member = args.at(3);
    let source = keyspace.set_for_update(from)?;
    let is_member = source.contains(member);
    // As in Redis, the type of the destination is not checked if the source does not exist.
    if source.len() > 0 {
        keyspace.set_for_update(to)?;
    }
    if is_member && !from.is(to) {
        keyspace.edit_set(from, |set| {
            set.remove(member);
            set.notify("srem");
        })?;
        keyspace.edit_set(to, |set| {
            set.insert(member);
            set.notify("sadd");
        })?;
    }
    reply.integer(is_member);
    Ok(())
}

/// `SPOP key [count]`
fn spop(args: &Args<'_>, keyspace: &mut Keyspace<'_>, reply: &mut Reply<'_>) -> Result {
    let key = args.key(1, keyspace);
    let count = match args.len() {
        2 => 1,
        3 => {
            let count = args.count(2, 0, "ERR value is out of range, must be positive")?;
            if count >= keyspace.set_for_update(key)?.len() {
                write_stored_set(key, keyspace, reply, Keyspace::set_for_update)?;
                keyspace.remove_emptied(key, Class::SET, "spop");
                return Ok(());
            }
            reply.resp().set(count);
            count
        }
        _ => return Err(Error::SYNTAX),
    };
    let mut random = keyspace.random();
    let mut popped = SmallVec::<u8, 64>::new();
    keyspace.edit_set(key, |set| {
        for _ in 0..count {
            let Some(member) = set.set().random(&mut random) else { return reply.null() };
            popped.clear();
            member.with_bytes(|bytes| popped.extend_from_slice_copy(bytes));
            set.remove(&popped);
            reply.bulk(&popped);
        }
        set.notify("spop");
    })
}

impl<'a> Population for SetRef<'a> {
    type Element = Element<'a>;

    fn size(self) -> usize {
        self.len()
    }

    fn elements(self) -> impl Iterator<Item = Element<'a>> {
        self.iter()
    }

    fn draw(self, random: &mut Rng) -> Option<Element<'a>> {
        self.random(random)
    }

    fn identity(member: Element<'a>) -> impl Ord {
        member
    }

    fn write(member: Element<'a>, _: bool, reply: &mut Reply<'_>) {
        write_member(member, reply);
    }
}

/// `SRANDMEMBER key [count]`
fn srandmember(args: &Args<'_>, keyspace: &mut Keyspace<'_>, reply: &mut Reply<'_>) -> Result {
    let mut random = keyspace.random();
    let key = args.key(1, keyspace);
    match args.len() {
        2 => match keyspace.set(key)?.random(&mut random) {
            Some(member) => write_member(member, reply),
            None => reply.null(),
        },
        3 => Selection::parse(args, "")?.write(keyspace.set(key)?, &mut random, reply)?,
        _ => return Err(Error::SYNTAX),
    }
    Ok(())
}

fn sscan(args: &Args<'_>, keyspace: &mut Keyspace<'_>, reply: &mut Reply<'_>) -> Result {
    let cursor = parse_cursor(args.at(2))?;
    let set = keyspace.set(args.key(1, keyspace))?;
    // As in Redis, the options are not checked if the key does not exist.
    let options = if set.len() > 0 { ScanOptions::parse(args, 3)? } else { ScanOptions::default() };
    let mut found = Vec::new();
    let next = set.scan(cursor, options.count, |member| {
        found.extend(member.with_bytes(|bytes| options.matches(bytes)).then_some(member));
    });
    ScanOptions::write_cursor(next, reply);
    write_members(&found, Reply::array, reply);
    Ok(())
}

fn write_members<'r>(members: &[Element<'_>], header: fn(&mut Reply<'r>, usize), reply: &mut Reply<'r>) {
    header(reply, members.len());
    members.iter().for_each(|member| write_member(*member, reply));
}

/// Returns the sets whose keys are the words at `indexes`.
fn operands<'k>(args: &Args<'_>, indexes: Range<usize>, keyspace: &'k mut Keyspace<'_>) -> Result<Sets<'k>> {
    let keys: SmallVec<Key<'_>, 4> = indexes.map(|index| args.key(index, keyspace)).collect();
    keyspace.sets(&keys)
}

fn combine(
    args: &Args<'_>,
    keyspace: &mut Keyspace<'_>,
    reply: &mut Reply<'_>,
    operation: Operation,
) -> Result {
    let seed = keyspace.set_seed();
    match operation(&mut operands(args, 1..args.len(), keyspace)?, seed) {
        Combined::Set(set) => write_set(set.as_ref(), reply),
        Combined::Members(members) => write_members(&members, |reply, count| reply.resp().set(count), reply),
    }
    Ok(())
}

fn store(
    args: &Args<'_>,
    keyspace: &mut Keyspace<'_>,
    reply: &mut Reply<'_>,
    operation: Operation,
    event: &str,
) -> Result {
    let seed = keyspace.set_seed();
    let result = operation(&mut operands(args, 2..args.len(), keyspace)?, seed).into_set(seed);
    reply.count(result.as_ref().len());
    let key = args.key(1, keyspace);
    keyspace.overwrite(key, Class::SET, event, |keyspace| keyspace.store_set(key, result))
}

fn sinter(args: &Args<'_>, keyspace: &mut Keyspace<'_>, reply: &mut Reply<'_>) -> Result {
    let mut sets = operands(args, 1..args.len(), keyspace)?;
    let mut found = SmallVec::<Element<'_>, 128>::new();
    intersect(&mut sets, |members| {
        found.extend_from_slice_copy(members);
        ControlFlow::Continue(())
    });
    write_members(&found, |reply, count| reply.resp().set(count), reply);
    Ok(())
}

/// `SINTERCARD numkeys key [key ...] [LIMIT limit]`
fn sintercard(args: &Args<'_>, keyspace: &mut Keyspace<'_>, reply: &mut Reply<'_>) -> Result {
    let key_count = args.count(1, 1, "ERR numkeys should be greater than 0")?;
    if key_count > args.len() - 2 {
        return Err("ERR Number of keys can't be greater than number of args".into());
    }
    let mut limit = 0;
    for index in (2 + key_count..args.len()).step_by(2) {
        if !args.is(index, "LIMIT") || index + 1 == args.len() {
            return Err(Error::SYNTAX);
        }
        limit = args.count(index + 1, 0, "ERR LIMIT can't be negative")?;
    }
    let limit = if limit == 0 { usize::MAX } else { limit };
    let mut count = 0;
    intersect(&mut operands(args, 2..2 + key_count, keyspace)?, |members| {
        count += members.len();
        if count < limit { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
    });
    reply.count(count.min(limit));
    Ok(())
}
