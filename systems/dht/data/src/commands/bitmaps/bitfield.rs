//! BITFIELD and BITFIELD_RO, which read and write big-endian integers within a string. An integer has up to 64 bits and may begin at any
//! bit offset.

use crate::commands::args::Args;
use crate::config::Limits;
use crate::config::keyspace_events::Class;
use crate::keyspace::{Key, Keyspace};
use crate::protocol::errors::{Error, Result};
use crate::protocol::reply::Reply;
use core::ops::Range;
use smallvec::SmallVec;
use state::View;
use wire::resp::integer;

/// The type and the position of an integer.
#[derive(Clone, Copy, Debug)]
struct Field {
    is_signed: bool,
    bits: usize,
    offset: usize,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Overflow {
    Wrap,
    Saturate,
    Fail,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Action {
    Get,
    Set(i64, Overflow),
    Increment(i64, Overflow),
}

type Operations = SmallVec<(Field, Action), 8>;

/// Validates a bit offset. The bit must lie within a string of the maximum allowed length.
pub(super) fn checked_offset(offset: Option<i64>, limits: &Limits) -> Result<usize> {
    let offset = offset.and_then(|offset| usize::try_from(offset).ok());
    let offset = offset.filter(|offset| offset / 8 < limits.value_max);
    offset.ok_or(Error::new("ERR bit offset is not an integer or out of range"))
}

/// Whether the words after the key of a BITFIELD consist of complete GET and OVERFLOW subcommands.
pub(in crate::commands) fn only_reads(mut words: &[&[u8]]) -> bool {
    loop {
        words = match words {
            [name, _, _, rest @ ..] if name.eq_ignore_ascii_case(b"GET") => rest,
            [name, _, rest @ ..] if name.eq_ignore_ascii_case(b"OVERFLOW") => rest,
            rest => return rest.is_empty(),
        };
    }
}

pub(super) fn bitfield(args: &Args<'_>, keyspace: &mut Keyspace<'_>, reply: &mut Reply<'_>) -> Result {
    let key = args.key(1, keyspace);
    let operations = parse(args)?;
    let writes = operations.iter().filter(|(_, action)| *action != Action::Get);
    let Some(length) = writes.map(|(field, _)| field.bytes().end).max() else {
        return read_all(&operations, key, keyspace, reply);
    };
    let mut has_changed = false;
    reply.array(operations.len());
    for (field, action) in operations {
        let window = field.window(keyspace.string_for_update(key)?.unwrap_or_default());
        let old = field.extract(window);
        let new = match action {
            Action::Get => Some(old),
            Action::Set(value, overflow) if field.is_signed => field.fit(value.into(), overflow),
            Action::Set(value, overflow) => field.fit(value.cast_unsigned().into(), overflow),
            Action::Increment(step, overflow) => field.fit(i128::from(old) + i128::from(step), overflow),
        };
        let Some(new) = new else {
            reply.null();
            continue;
        };
        if new != old {
            has_changed = true;
            let bytes = field.bytes();
            keyspace.patch_string(key, bytes.start, &field.insert(window, new).to_be_bytes()[..bytes.len()]);
        }
        reply.integer(if matches!(action, Action::Set(..)) { old } else { new });
    }
    // As in Redis, the string grows even for a write that fails or stores zeros.
    if keyspace.touch_string(key)?.unwrap_or_default().len() < length {
        has_changed = true;
        keyspace.patch_string(key, length - 1, &[0]);
    }
    if has_changed {
        keyspace.notify(Class::STRING, "setbit", key);
    }
    Ok(())
}

pub(super) fn bitfield_ro(args: &Args<'_>, keyspace: &mut Keyspace<'_>, reply: &mut Reply<'_>) -> Result {
    let operations = parse(args)?;
    if operations.iter().any(|(_, action)| *action != Action::Get) {
        return Err("ERR BITFIELD_RO only supports the GET subcommand".into());
    }
    read_all(&operations, args.key(1, keyspace), keyspace, reply)
}

fn read_all(
    operations: &Operations,
    key: Key<'_>,
    keyspace: &mut Keyspace<'_>,
    reply: &mut Reply<'_>,
) -> Result {
    let value = keyspace.string(key)?.unwrap_or(View::Bytes(b""));
    reply.array(operations.len());
    operations.iter().for_each(|(field, _)| reply.integer(field.extract(field.window(value.as_bytes()))));
    Ok(())
}

fn parse(args: &Args<'_>) -> Result<Operations> {
    const OVERFLOWS: &[(&str, Overflow)] =
        &[("WRAP", Overflow::Wrap), ("SAT", Overflow::Saturate), ("FAIL", Overflow::Fail)];
    let mut operations = Operations::new();
    let mut overflow = Overflow::Wrap;
    let mut index = 2;
    while index < args.len() {
        let is = |name: &str, arguments: usize| args.is(index, name) && index + arguments < args.len();
        let field = || Field::parse(args.at(index + 1), args.at(index + 2), args.limits);
        if is("GET", 2) {
            operations.push((field()?, Action::Get));
            index += 3;
        } else if is("SET", 3) {
            operations.push((field()?, Action::Set(args.integer(index + 3)?, overflow)));
            index += 4;
        } else if is("INCRBY", 3) {
            operations.push((field()?, Action::Increment(args.integer(index + 3)?, overflow)));
            index += 4;
        } else if is("OVERFLOW", 1) {
            overflow = args.choice(index + 1, OVERFLOWS).ok_or("ERR Invalid OVERFLOW type specified")?;
            index += 2;
        } else {
            return Err(Error::SYNTAX);
        }
    }
    Ok(operations)
}

impl Field {
    /// Parses a type such as `i16` and an offset. An offset such as `#3` is multiplied by the width of the type.
    fn parse(kind: &[u8], offset: &[u8], limits: &Limits) -> Result<Self> {
        const INVALID_TYPE: &str = "ERR Invalid bitfield type. Use something like i16 u8. Note that u64 is not supported but i64 is.";
        let (is_signed, bits) = match kind.split_first().map(|(sign, bits)| (sign, integer(bits))) {
            Some((b'i', Some(bits @ 1..=64))) => (true, bits),
            Some((b'u', Some(bits @ 1..=63))) => (false, bits),
            _ => return Err(INVALID_TYPE.into()),
        };
        let offset = match offset.strip_prefix(b"#") {
            Some(count) => integer(count).and_then(|count| count.checked_mul(bits)),
            None => integer(offset),
        };
        Ok(Self { is_signed, bits: bits as usize, offset: checked_offset(offset, limits)? })
    }

    /// The bytes that contain the field. There are at most nine.
    fn bytes(self) -> Range<usize> {
        self.offset / 8..(self.offset + self.bits).div_ceil(8)
    }

    /// Returns the field's bytes as the high bytes of an integer. Bytes beyond the end of `value` are zero.
    fn window(self, value: &[u8]) -> u128 {
        let mut window = [0; 16];
        window.iter_mut().zip(self.bytes()).for_each(|(byte, index)| *byte = *value.get(index).unwrap_or(&0));
        u128::from_be_bytes(window)
    }

    fn extract(self, window: u128) -> i64 {
        self.wrap((window >> self.shift()).cast_signed())
    }

    fn insert(self, window: u128, number: i64) -> u128 {
        let mask = ((1 << self.bits) - 1) << self.shift();
        (window & !mask) | ((u128::from(number.cast_unsigned()) << self.shift()) & mask)
    }

    /// The number of bits that follow the field in the integer that `window` returns.
    fn shift(self) -> usize {
        128 - self.offset % 8 - self.bits
    }

    fn wrap(self, number: i128) -> i64 {
        let unused = 128 - self.bits;
        let high = number << unused;
        if self.is_signed { (high >> unused) as i64 } else { (high.cast_unsigned() >> unused) as i64 }
    }

    /// Converts a number to the field's range. Returns `None` if it does not fit and the policy is to fail.
    fn fit(self, number: i128, overflow: Overflow) -> Option<i64> {
        let min = if self.is_signed { -(1 << (self.bits - 1)) } else { 0 };
        let max = min + (1 << self.bits) - 1;
        match overflow {
            Overflow::Wrap => Some(self.wrap(number)),
            Overflow::Saturate => Some(number.clamp(min, max) as i64),
            Overflow::Fail => (min..=max).contains(&number).then_some(number as i64),
        }
    }
}
