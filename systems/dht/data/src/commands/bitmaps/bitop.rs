//! BITOP, including the operations that Redis 8.2 added.

use crate::commands::args::Args;
use crate::commands::row::{Find, KeySpec, key};
use crate::config::keyspace_events::Class;
use crate::keyspace::Keyspace;
use crate::protocol::errors::{Error, Result};
use crate::protocol::reply::Reply;
use state::View;

pub(super) const KEYS: &[KeySpec] =
    &[key(2, "OW update"), KeySpec { begin: 3, find: Find::Rest { step: 1 }, usage: "RO access" }];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Operation {
    And,
    Or,
    Xor,
    Not,
    /// The bits that are in the first source and in no other.
    Diff,
    /// The bits that are in at least one other source but not in the first.
    Diff1,
    /// The bits that are in the first source and in at least one other.
    AndOr,
    /// The bits that are in exactly one source.
    One,
}

const OPERATIONS: &[(&str, Operation)] = &[
    ("AND", Operation::And),
    ("OR", Operation::Or),
    ("XOR", Operation::Xor),
    ("NOT", Operation::Not),
    ("DIFF", Operation::Diff),
    ("DIFF1", Operation::Diff1),
    ("ANDOR", Operation::AndOr),
    ("ONE", Operation::One),
];

pub(super) fn bitop(args: &Args<'_>, keyspace: &mut Keyspace<'_>, reply: &mut Reply<'_>) -> Result {
    use Operation::{And, AndOr, Diff, Diff1, Not, One, Or, Xor};
    let (name, operation) = *OPERATIONS.iter().find(|(name, _)| args.is(1, name)).ok_or(Error::SYNTAX)?;
    match (operation, args.len() - 3) {
        (Not, 2..) => return Err("ERR BITOP NOT must be called with a single source key.".into()),
        (Diff | Diff1 | AndOr, 1) => {
            return Err(format!("ERR BITOP {name} must be called with at least two source keys.").into());
        }
        _ => {}
    }
    let mut result = Vec::new();
    // For ONE, the bits that were found in more than one source.
    let mut repeated = Vec::new();
    // A long last source is not copied, but read together with the next one.
    let mut last = None;
    // The first source is processed last, so that DIFF, DIFF1 and ANDOR can combine it with the union of the others.
    for index in (3..args.len()).rev() {
        let source = keyspace.string(args.key(index, keyspace))?.unwrap_or(View::Bytes(b""));
        if let (And | Or | Xor, View::Blob(blob), 4..) = (operation, source, index)
            && index + 1 == args.len()
        {
            last = Some(blob.clone());
            continue;
        }
        let source = source.as_bytes();
        match operation {
            _ if index + 1 == args.len() => result = source.to_vec(),
            And if let Some(last) = last.take() => result = combined(&last, source, |one, other| one & other),
            Or if let Some(last) = last.take() => result = combined(&last, source, |one, other| one | other),
            Xor if let Some(last) = last.take() => result = combined(&last, source, |one, other| one ^ other),
            And => combine(&mut result, source, |others, byte| others & byte),
            Xor => combine(&mut result, source, |others, byte| others ^ byte),
            Diff if index == 3 => combine(&mut result, source, |others, first| first & !others),
            Diff1 if index == 3 => combine(&mut result, source, |others, first| others & !first),
            AndOr if index == 3 => combine(&mut result, source, |others, first| others & first),
            Or | Not | Diff | Diff1 | AndOr | One => {
                if operation == One {
                    repeated.resize(repeated.len().max(source.len()), 0);
                    for ((repeated, others), byte) in repeated.iter_mut().zip(&result).zip(source) {
                        *repeated |= others & byte;
                    }
                }
                combine(&mut result, source, |others, byte| others | byte);
            }
        }
    }
    match operation {
        Not => result.iter_mut().for_each(|byte| *byte = !*byte),
        One => combine(&mut result, &repeated, |any, repeated| any & !repeated),
        _ => {}
    }
    reply.count(result.len());
    let destination = args.key(2, keyspace);
    if result.is_empty() {
        keyspace.delete(destination);
    } else {
        let replaced = keyspace.replaced_type(destination);
        keyspace.set_owned_string(destination, result);
        keyspace.notify_replaced(destination, replaced);
        keyspace.notify(Class::STRING, "set", destination);
    }
    Ok(())
}

/// Combines each byte of `result` with the corresponding byte of `source`. The shorter of the two slices is padded with zeros.
fn combine(result: &mut Vec<u8>, source: &[u8], function: impl Fn(u8, u8) -> u8) {
    result.resize(result.len().max(source.len()), 0);
    let (common, rest) = result.split_at_mut(source.len());
    common.iter_mut().zip(source).for_each(|(byte, other)| *byte = function(*byte, *other));
    rest.iter_mut().for_each(|byte| *byte = function(*byte, 0));
}

/// Like [`combine`], but returns a new vector. `function` must be commutative.
fn combined(one: &[u8], other: &[u8], function: impl Fn(u8, u8) -> u8) -> Vec<u8> {
    let longer = if one.len() > other.len() { one } else { other };
    let mut result = Vec::with_capacity(longer.len());
    result.extend(one.iter().zip(other).map(|(one, other)| function(*one, *other)));
    result.extend(longer[result.len()..].iter().map(|byte| function(*byte, 0)));
    result
}
