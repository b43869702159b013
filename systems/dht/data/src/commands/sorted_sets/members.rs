//! The commands on single members of a sorted set, and those that sample or scan its members.

use super::interval::Order;
use crate::commands::args::Args;
use crate::commands::lists::write_element;
use crate::commands::random_elements::{Population, Selection};
use crate::commands::scan::{ScanOptions, parse_cursor};
use crate::keyspace::Keyspace;
use crate::protocol::errors::{Error, Result};
use crate::protocol::reply::Reply;
use crate::values::sorted_set::{SortedSetRef, StoredElement};
use core::fmt::NumBuffer;
use machine::{Piece, Rng};
use wire::resp::{Version, Writer};

fn write_score(score: Option<f64>, reply: &mut Reply<'_>) {
    match score {
        Some(score) => reply.resp().double(score),
        None => reply.null(),
    }
}

pub(super) fn zcard(args: &Args<'_>, keyspace: &mut Keyspace<'_>, reply: &mut Reply<'_>) -> Result {
    reply.count(keyspace.sorted_set(args.key(1, keyspace))?.len());
    Ok(())
}

pub(super) fn zscore(args: &Args<'_>, keyspace: &mut Keyspace<'_>, reply: &mut Reply<'_>) -> Result {
    write_score(keyspace.sorted_set(args.key(1, keyspace))?.score(args.at(2)), reply);
    Ok(())
}

pub(super) fn zmscore(args: &Args<'_>, keyspace: &mut Keyspace<'_>, reply: &mut Reply<'_>) -> Result {
    let set = keyspace.sorted_set(args.key(1, keyspace))?;
    reply.array(args.len() - 2);
    args.from(2).for_each(|member| write_score(set.score(member), reply));
    Ok(())
}

/// `ZRANK key member [WITHSCORE]` and ZREVRANK.
pub(super) fn zrank(
    args: &Args<'_>,
    keyspace: &mut Keyspace<'_>,
    reply: &mut Reply<'_>,
    order: Order,
) -> Result {
    let with_score = match args.len() {
        3 => false,
        4 if args.is(3, "WITHSCORE") => true,
        4 => return Err(Error::SYNTAX),
        _ => return Err(args.wrong_arity()),
    };
    let set = keyspace.sorted_set(args.key(1, keyspace))?;
    let found =
        set.rank(args.at(2)).map(|(rank, score)| (order.mirror(rank..rank + 1, set.len()).start, score));
    match found {
        Some((rank, score)) if with_score => {
            reply.array(2);
            reply.count(rank);
            reply.resp().double(score);
        }
        Some((rank, _)) => reply.count(rank),
        None if with_score => reply.resp().null_array(),
        None => reply.null(),
    }
    Ok(())
}

pub(super) fn zrem(args: &Args<'_>, keyspace: &mut Keyspace<'_>, reply: &mut Reply<'_>) -> Result {
    let key = args.key(1, keyspace);
    keyspace.edit_sorted_set(key, |set| {
        reply.count(args.from(2).filter(|member| set.remove(member)).count());
        set.notify("zrem");
    })
}

pub(super) fn zscan(args: &Args<'_>, keyspace: &mut Keyspace<'_>, reply: &mut Reply<'_>) -> Result {
    let cursor = parse_cursor(args.at(2))?;
    let set = keyspace.sorted_set(args.key(1, keyspace))?;
    // As in Redis, the options are not checked if the key does not exist.
    let options = if set.len() > 0 { ScanOptions::parse(args, 3)? } else { ScanOptions::default() };
    let mut page = Vec::new();
    // Use the RESP2 writer, because ZSCAN returns scores as bulk strings even in RESP3.
    let mut writer = Writer::new(&mut page, Version::Two);
    let mut count = 0;
    let next = set.scan(cursor, options.count, |element| {
        if element.member.with_bytes(|member| options.matches(member)) {
            element.member.with_bytes(|member| writer.bulk(member));
            count += 1;
            if !options.without_values {
                writer.double(element.score);
                count += 1;
            }
        }
    });
    reply.array(2);
    reply.bulk(next.format_into(&mut NumBuffer::new()).as_bytes());
    reply.array(count);
    reply.raw(Piece::Bytes(&page));
    Ok(())
}

/// `ZRANDMEMBER key [count [WITHSCORES]]`
pub(super) fn zrandmember(args: &Args<'_>, keyspace: &mut Keyspace<'_>, reply: &mut Reply<'_>) -> Result {
    let selection = (args.len() > 2).then(|| Selection::parse(args, "WITHSCORES")).transpose()?;
    let mut random = keyspace.random();
    let set = keyspace.sorted_set(args.key(1, keyspace))?;
    match selection {
        Some(selection) => return selection.write(set, &mut random, reply),
        None => write_element(set.draw(&mut random).map(|element| element.member), reply),
    }
    Ok(())
}

impl<'a> Population for SortedSetRef<'a> {
    type Element = StoredElement<'a>;

    fn size(self) -> usize {
        self.len()
    }

    fn elements(self) -> impl Iterator<Item = StoredElement<'a>> {
        // Iterate in descending order, because Redis uses that order when the count of ZRANDMEMBER covers the whole set.
        self.iter().rev()
    }

    fn draw(self, random: &mut Rng) -> Option<StoredElement<'a>> {
        self.get(random.below(self.len().max(1) as u64) as usize)
    }

    fn identity(element: StoredElement<'a>) -> impl Ord {
        element.member
    }

    fn write(element: StoredElement<'a>, with_score: bool, reply: &mut Reply<'_>) {
        write_element(Some(element.member), reply);
        if with_score {
            reply.resp().double(element.score);
        }
    }
}
