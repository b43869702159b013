//! The commands that treat a string as an array of bits. Bit 0 is the most significant bit of the first byte.

mod bitfield;
mod bitop;

use crate::commands::args::Args;
use crate::commands::row::*;
use crate::config::keyspace_events::Class;
use crate::keyspace::Keyspace;
use crate::protocol::errors::{Error, Result};
use crate::protocol::reply::Reply;
use crate::values::bit_count;
use core::ops::Range;
use state::View;
use wire::resp::integer;

pub(super) use bitfield::only_reads;

#[rustfmt::skip]
pub(super) const FAMILY: Family = Family { group: "bitmap", categories: &["bitmap"], commands: &[
    on_keys("bitcount", -2, READONLY, READS, bitcount, "Counts the set bits of a string."),
    on_keys("bitfield", -2, WRITE | DENYOOM, &[key(1, "RW access update variable_flags")], bitfield::bitfield, "Reads and changes integers of any width in a string."),
    on_keys("bitfield_ro", -2, READONLY | FAST, READS, bitfield::bitfield_ro, "Reads integers of any width in a string."),
    on_keys("bitop", -4, WRITE | DENYOOM, bitop::KEYS, bitop::bitop, "Combines strings bit by bit and stores the result."),
    on_keys("bitpos", -3, READONLY, READS, bitpos, "Returns the position of the first set or clear bit."),
    on_keys("getbit", 3, READONLY | FAST, READS, getbit, "Returns one bit of a string."),
    on_keys("setbit", 4, WRITE | DENYOOM, READS_AND_UPDATES, setbit, "Sets or clears one bit of a string, and returns its previous value."),
]};

fn getbit(args: &Args<'_>, keyspace: &mut Keyspace<'_>, reply: &mut Reply<'_>) -> Result {
    let offset = bitfield::checked_offset(integer(args.at(2)), args.limits)?;
    let value = keyspace.string(args.key(1, keyspace))?;
    reply.integer(value.is_some_and(|value| bit_at(value.as_bytes(), offset)));
    Ok(())
}

fn setbit(args: &Args<'_>, keyspace: &mut Keyspace<'_>, reply: &mut Reply<'_>) -> Result {
    let key = args.key(1, keyspace);
    let offset = bitfield::checked_offset(integer(args.at(2)), args.limits)?;
    let bit =
        args.choice(3, &[("0", false), ("1", true)]).ok_or("ERR bit is not an integer or out of range")?;
    let old = keyspace.touch_string(key)?.and_then(|value| value.get(offset / 8).copied());
    let mask = 0x80 >> (offset % 8);
    let byte = old.unwrap_or(0);
    let new = if bit { byte | mask } else { byte & !mask };
    if old != Some(new) {
        keyspace.patch_string(key, offset / 8, &[new]);
        keyspace.notify(Class::STRING, "setbit", key);
    }
    reply.integer(byte & mask != 0);
    Ok(())
}

fn bitcount(args: &Args<'_>, keyspace: &mut Keyspace<'_>, reply: &mut Reply<'_>) -> Result {
    let (first, last) = match args.len() {
        2 => (0, -1),
        4 | 5 => (args.integer(2)?, args.integer(3)?),
        _ => return Err(Error::SYNTAX),
    };
    let unit = unit_bits(args, 4)?;
    let value = keyspace.string(args.key(1, keyspace))?.unwrap_or(View::Bytes(b""));
    let bytes = value.as_bytes();
    let is_reversed = last < first && first < 0;
    reply.count(if is_reversed { 0 } else { count_ones(bytes, bit_range(first, last, unit, bytes.len())) });
    Ok(())
}

fn bitpos(args: &Args<'_>, keyspace: &mut Keyspace<'_>, reply: &mut Reply<'_>) -> Result {
    let bit = match args.integer(2)? {
        0 => false,
        1 => true,
        _ => return Err("ERR The bit argument must be 1 or 0.".into()),
    };
    if args.len() > 6 {
        return Err(Error::SYNTAX);
    }
    let optional = |index: usize| args.get(index).map(|_| args.integer(index)).transpose();
    let first = optional(3)?.unwrap_or(0);
    let unit = unit_bits(args, 5)?;
    let last = optional(4)?;
    let position = match keyspace.string(args.key(1, keyspace))? {
        None => (!bit).then_some(0),
        Some(value) => {
            let bytes = value.as_bytes();
            let range = bit_range(first, last.unwrap_or(-1), unit, bytes.len());
            // If the request has no end index, the string is treated as if it were padded with zeros.
            let padding = (!bit && last.is_none() && !range.is_empty()).then_some(range.end);
            find_bit(bytes, range, bit).or(padding)
        }
    };
    reply.integer(position.map_or(-1, |position| position as i64));
    Ok(())
}

/// Parses the optional BYTE or BIT at `index`, and returns the size of that unit in bits.
fn unit_bits(args: &Args<'_>, index: usize) -> Result<usize> {
    args.get(index).map_or(Some(8), |_| args.choice(index, &[("BYTE", 8), ("BIT", 1)])).ok_or(Error::SYNTAX)
}

/// Converts inclusive indexes, which count from the end if they are negative, to a range of bits within `length` bytes.
fn bit_range(first: i64, last: i64, unit_bits: usize, length: usize) -> Range<usize> {
    let units = length * 8 / unit_bits;
    let resolve = |index: i64| {
        usize::try_from(index).unwrap_or_else(|_| units.saturating_sub(index.unsigned_abs() as usize))
    };
    let end = units.min(resolve(last) + 1);
    resolve(first).min(end) * unit_bits..end * unit_bits
}

fn bit_at(bytes: &[u8], offset: usize) -> bool {
    bytes.get(offset / 8).is_some_and(|byte| byte & (0x80 >> (offset % 8)) != 0)
}

fn count_ones(bytes: &[u8], bits: Range<usize>) -> usize {
    let in_bytes = bit_count::count_ones(&bytes[bits.start / 8..bits.end / 8]);
    let earlier_in_byte = |offset: usize| {
        bytes.get(offset / 8).map_or(0, |byte| (byte & !(0xff >> (offset % 8))).count_ones() as usize)
    };
    in_bytes + earlier_in_byte(bits.end) - earlier_in_byte(bits.start)
}

fn find_bit(bytes: &[u8], bits: Range<usize>, bit: bool) -> Option<usize> {
    let search = |mut bits: Range<usize>| bits.find(|offset| bit_at(bytes, *offset) == bit);
    let aligned = bits.start.next_multiple_of(8).min(bits.end);
    search(bits.start..aligned).or_else(|| {
        let without_match = if bit { [0; 16] } else { [0xff; 16] };
        let (blocks, _) = bytes[aligned / 8..bits.end / 8].as_chunks();
        let skipped = blocks.iter().take_while(|block| **block == without_match).count();
        search(aligned + skipped * without_match.len() * 8..bits.end)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counting_and_searching_agree_with_a_loop_over_the_bits() {
        let mut random = machine::Seed::new(1).stream("bits");
        for round in 0..2000 {
            let mut bytes = vec![if round % 2 == 0 { 0 } else { 0xff }; 70];
            (0..round % 3).for_each(|_| bytes[random.below(70) as usize] = random.next_u64() as u8);
            let bits = bit_range(random.below(600) as i64, random.below(600) as i64, 1, bytes.len());
            let ones = bits.clone().filter(|offset| bit_at(&bytes, *offset)).count();
            assert_eq!(count_ones(&bytes, bits.clone()), ones);
            for bit in [false, true] {
                let first = bits.clone().find(|offset| bit_at(&bytes, *offset) == bit);
                assert_eq!(find_bit(&bytes, bits.clone(), bit), first);
            }
        }
    }
}
