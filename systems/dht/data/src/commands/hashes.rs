//! The commands on hashes, except those about the expiry of fields.

use crate::commands::args::Args;
use crate::commands::lists::write_element;
use crate::commands::long_replies::continue_later;
use crate::commands::random_elements::{Population, Selection};
use crate::commands::row::*;
use crate::commands::scan::{ScanOptions, parse_cursor};
use crate::keyspace::Keyspace;
use crate::protocol::continuation::{Portable, STEP_BYTES};
use crate::protocol::errors::{Error, Result};
use crate::protocol::reply::Reply;
use crate::values::element::Element;
use crate::values::hash::{Field, Hash, HashRef, StoredField};
use crate::values::long_double::LongDouble;
use machine::Rng;
use wire::resp::Writer;

#[rustfmt::skip]
pub(super) const FAMILY: Family = Family { group: "hash", categories: &["hash"], commands: &[
    on_keys("hdel", -3, WRITE | FAST | ON_FIELD, DELETES, hdel, "Deletes fields of a hash."),
    on_keys("hexists", 3, READONLY | FAST | ON_FIELD, INSPECTS, hexists, "Returns whether a hash has a field."),
    on_keys("hget", 3, READONLY | FAST | ON_FIELD | COPIES, READS, hget, "Returns the value of a field."),
    on_keys("hgetall", 2, READONLY, READS, hgetall, "Returns all fields and values of a hash."),
    on_keys("hincrby", 4, WRITE | DENYOOM | FAST | ON_FIELD, READS_AND_UPDATES, hincrby, "Adds a number to the integer in a field."),
    on_keys("hincrbyfloat", 4, WRITE | DENYOOM | FAST | ON_FIELD, READS_AND_UPDATES, hincrbyfloat,
        "Increments the floating-point number in a field."),
    on_keys("hkeys", 2, READONLY, READS, |a, k, r| all_fields(a, k, r, |field| field.name),
        "Returns the names of all fields."),
    on_keys("hlen", 2, READONLY | FAST, INSPECTS, hlen, "Returns the number of fields."),
    on_keys("hmget", -3, READONLY | FAST | ON_FIELD | COPIES, READS, hmget, "Returns the values of several fields."),
    on_keys("hmset", -4, WRITE | DENYOOM | FAST | ON_FIELD, UPDATES, hmset, "Sets fields of a hash, as HSET does."),
    on_keys("hrandfield", -2, READONLY, READS, hrandfield, "Returns random fields of a hash."),
    on_keys("hscan", -3, READONLY, READS, hscan, "Iterates over the fields of a hash."),
    on_keys("hset", -4, WRITE | DENYOOM | FAST | ON_FIELD, UPDATES, hset, "Sets fields of a hash."),
    on_keys("hsetnx", 4, WRITE | DENYOOM | FAST | ON_FIELD, INSERTS, hsetnx, "Sets a field if it does not exist."),
    on_keys("hstrlen", 3, READONLY | FAST | ON_FIELD, INSPECTS, hstrlen, "Returns the length of a field's value."),
    on_keys("hvals", 2, READONLY, READS, |a, k, r| all_fields(a, k, r, |field| field.value), "Returns the values of all fields."),
]};

/// Returns the value of the field whose name is word 2 of the request.
#[inline]
fn value<'k>(args: &Args<'_>, keyspace: &'k mut Keyspace<'_>) -> Result<Option<Element<'k>>> {
    Ok(keyspace.hash(args.key(1, keyspace))?.get(args.at(2)).map(|field| field.value))
}

fn hget(args: &Args<'_>, keyspace: &mut Keyspace<'_>, reply: &mut Reply<'_>) -> Result {
    write_element(value(args, keyspace)?, reply);
    Ok(())
}

fn hexists(args: &Args<'_>, keyspace: &mut Keyspace<'_>, reply: &mut Reply<'_>) -> Result {
    reply.integer(value(args, keyspace)?.is_some());
    Ok(())
}

fn hstrlen(args: &Args<'_>, keyspace: &mut Keyspace<'_>, reply: &mut Reply<'_>) -> Result {
    reply.count(value(args, keyspace)?.map_or(0, Element::text_length));
    Ok(())
}

fn hlen(args: &Args<'_>, keyspace: &mut Keyspace<'_>, reply: &mut Reply<'_>) -> Result {
    reply.count(keyspace.hash(args.key(1, keyspace))?.len());
    Ok(())
}

fn hmget(args: &Args<'_>, keyspace: &mut Keyspace<'_>, reply: &mut Reply<'_>) -> Result {
    let hash = keyspace.hash(args.key(1, keyspace))?;
    reply.array(args.len() - 2);
    args.from(2).try_for_each(|name| {
        write_element(hash.get(name).map(|field| field.value), reply);
        reply.check_length(args.limits.reply_max)
    })
}

fn hgetall(args: &Args<'_>, keyspace: &mut Keyspace<'_>, reply: &mut Reply<'_>) -> Result {
    write_fields(
        args,
        keyspace,
        reply,
        |count, into| into.map(count),
        |field, into| {
            field.name.with_bytes(|name| into.bulk(name));
            field.value.with_bytes(|value| into.bulk(value));
        },
    )
}

fn all_fields(
    args: &Args<'_>,
    keyspace: &mut Keyspace<'_>,
    reply: &mut Reply<'_>,
    part: fn(StoredField<'_>) -> Element<'_>,
) -> Result {
    write_fields(
        args,
        keyspace,
        reply,
        |count, into| into.array(count),
        move |field, into| part(field).with_bytes(|bytes| into.bulk(bytes)),
    )
}

#[inline]
fn write_fields(
    args: &Args<'_>,
    keyspace: &mut Keyspace<'_>,
    reply: &mut Reply<'_>,
    write_header: fn(usize, &mut Writer<'_>),
    write: impl Fn(StoredField<'_>, &mut Writer<'_>) + Clone + Portable,
) -> Result {
    let key = args.key(1, keyspace);
    let hash = keyspace.hash(key)?;
    let mut into = reply.resp();
    write_header(hash.len(), &mut into);
    if !matches!(hash, HashRef::Table(table) if table.bytes() > STEP_BYTES) {
        hash.iter().for_each(|field| write(field, &mut into));
        return Ok(());
    }
    let count = hash.len();
    let mut cursor = 0;
    continue_later(key, keyspace, reply, count, move |copy: &mut Hash, output| {
        copy.drain_some(&mut cursor, |field| {
            write(field, &mut output.resp());
            !output.is_full()
        })
    });
    Ok(())
}

fn hset(args: &Args<'_>, keyspace: &mut Keyspace<'_>, reply: &mut Reply<'_>) -> Result {
    reply.count(set_fields(args, keyspace)?);
    Ok(())
}

fn hmset(args: &Args<'_>, keyspace: &mut Keyspace<'_>, reply: &mut Reply<'_>) -> Result {
    set_fields(args, keyspace)?;
    reply.ok();
    Ok(())
}

/// Returns the number of new fields.
fn set_fields(args: &Args<'_>, keyspace: &mut Keyspace<'_>) -> Result<usize> {
    let (pairs, []) = args.words[2..].as_chunks() else { return Err(args.wrong_arity()) };
    keyspace.edit_hash(args.key(1, keyspace), |hash| {
        let count = pairs.iter().filter(|[name, value]| hash.set(Field::new(name, value, None))).count();
        hash.notify("hset");
        count
    })
}

fn hsetnx(args: &Args<'_>, keyspace: &mut Keyspace<'_>, reply: &mut Reply<'_>) -> Result {
    let field = Field::new(args.at(2), args.at(3), None);
    keyspace.edit_hash(args.key(1, keyspace), |hash| {
        reply.integer(hash.get(field.name).is_none() && hash.set(field));
        hash.notify("hset");
    })
}

fn hdel(args: &Args<'_>, keyspace: &mut Keyspace<'_>, reply: &mut Reply<'_>) -> Result {
    keyspace.edit_hash(args.key(1, keyspace), |hash| {
        reply.count(args.from(2).filter(|name| hash.remove(name)).count());
        hash.notify("hdel");
    })
}

fn hincrby(args: &Args<'_>, keyspace: &mut Keyspace<'_>, reply: &mut Reply<'_>) -> Result {
    let name = args.at(2);
    let by = args.integer(3)?;
    keyspace.edit_hash(args.key(1, keyspace), |hash| {
        let old = hash.get(name);
        let Element::Integer(number) = old.map_or(Element::Integer(0), |old| old.value) else {
            return Err("ERR hash value is not an integer".into());
        };
        let sum = number.checked_add(by).ok_or(Error::OVERFLOW)?;
        let expiry = old.and_then(|old| old.expiry);
        hash.set(Field { name, value: Element::Integer(sum), expiry });
        hash.notify("hincrby");
        reply.integer(sum);
        Ok(())
    })?
}

fn hincrbyfloat(args: &Args<'_>, keyspace: &mut Keyspace<'_>, reply: &mut Reply<'_>) -> Result {
    let name = args.at(2);
    let by = LongDouble::parse(args.at(3)).ok_or(Error::NOT_A_FLOAT)?;
    let zero = LongDouble::default();
    zero.plus(by).ok_or("ERR value is NaN or Infinity")?;
    keyspace.edit_hash(args.key(1, keyspace), |hash| {
        let old = hash.get(name);
        let number = old
            .map_or(Some(zero), |old| old.value.with_bytes(LongDouble::parse))
            .ok_or("ERR hash value is not a float")?;
        let sum = number.plus(by).ok_or(Error::NOT_FINITE)?.text();
        let expiry = old.and_then(|old| old.expiry);
        hash.set(Field::new(name, sum.as_bytes(), expiry));
        hash.notify("hincrbyfloat");
        reply.bulk(sum.as_bytes());
        Ok(())
    })?
}

fn hscan(args: &Args<'_>, keyspace: &mut Keyspace<'_>, reply: &mut Reply<'_>) -> Result {
    let cursor = parse_cursor(args.at(2))?;
    let hash = keyspace.hash(args.key(1, keyspace))?;
    // As in Redis, the options are not checked if the key does not exist.
    let options = if hash.len() > 0 { ScanOptions::parse(args, 3)? } else { ScanOptions::default() };
    let mut found = Vec::new();
    let next = hash.scan(cursor, options.count, |field| {
        if field.name.with_bytes(|name| options.matches(name)) {
            found.push(field.name);
            found.extend((!options.without_values).then_some(field.value));
        }
    });
    ScanOptions::write_cursor(next, reply);
    reply.array(found.len());
    found.into_iter().for_each(|element| write_element(Some(element), reply));
    Ok(())
}

/// `HRANDFIELD key [count [WITHVALUES]]`. A negative count allows repetitions.
fn hrandfield(args: &Args<'_>, keyspace: &mut Keyspace<'_>, reply: &mut Reply<'_>) -> Result {
    let mut random = keyspace.random();
    if args.len() == 2 {
        write_element(
            keyspace.hash(args.key(1, keyspace))?.random(&mut random).map(|field| field.name),
            reply,
        );
        return Ok(());
    }
    Selection::parse(args, "WITHVALUES")?.write(keyspace.hash(args.key(1, keyspace))?, &mut random, reply)
}

impl<'a> Population for HashRef<'a> {
    type Element = StoredField<'a>;

    fn size(self) -> usize {
        self.len()
    }

    fn elements(self) -> impl Iterator<Item = StoredField<'a>> {
        self.iter()
    }

    fn draw(self, random: &mut Rng) -> Option<StoredField<'a>> {
        self.random(random)
    }

    fn identity(field: StoredField<'a>) -> impl Ord {
        field.name
    }

    fn write(field: StoredField<'a>, with_value: bool, reply: &mut Reply<'_>) {
        write_element(Some(field.name), reply);
        if with_value {
            write_element(Some(field.value), reply);
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::commands::testing::check;

    #[test]
    fn increments_keep_the_expiry_of_a_field() {
        check(&[
            ("HSET h f 1", ":1"),
            ("HPEXPIRE h 500 FIELDS 1 f", "*1 :1"),
            ("HINCRBY h f 2", ":3"),
            ("HINCRBYFLOAT h f 0.5", "$3 3.5"),
            ("HINCRBY h f 1", "-ERR hash value is not an integer"),
            ("HGET h f", "$3 3.5"),
            ("HPTTL h FIELDS 1 f", "*1 :500"),
        ]);
    }
}
