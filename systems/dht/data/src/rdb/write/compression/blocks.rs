//! Packs a small hash, sorted set or set of integers into one block. The limits are the defaults of Redis, which keeps the block as the
//! value when it loads the file.

use crate::rdb::format::value_type;
use crate::rdb::read::input::Input;
use crate::rdb::write::listpack::Listpack;

/// A server that has a lower limit converts the block as it loads it.
const ENTRIES_MAX: u64 = 512;
const ELEMENT_BYTES_MAX: usize = 64;

/// A key in its packed form.
pub(super) struct Block<'a> {
    pub(super) kind: u8,
    pub(super) name: &'a [u8],
    pub(super) bytes: Vec<u8>,
}

/// Reads the name and the value of a plain key of type `kind`. Returns `None` if the value has no packed form, or `input` ends within it.
pub(super) fn pack<'a>(kind: u8, input: &mut Input<'a>) -> Option<Block<'a>> {
    let (kind, pack): (_, fn(u64, &mut Input<'a>) -> _) = match kind {
        value_type::HASH => (value_type::HASH_LISTPACK, pack_hash),
        value_type::SORTED_SET => (value_type::SORTED_SET_LISTPACK, pack_sorted_set),
        value_type::SET => (value_type::SET_INTSET, pack_integers),
        _ => return None,
    };
    let name = read_string(input)?;
    let count = input.length().ok().filter(|count| *count <= ENTRIES_MAX)?;
    Some(Block { kind, name, bytes: pack(count, input)? })
}

fn pack_hash(count: u64, input: &mut Input<'_>) -> Option<Vec<u8>> {
    let mut listpack = Listpack::new();
    for _ in 0..2 * count {
        listpack.add(read_element(input)?);
    }
    Some(listpack.finish())
}

/// The members are in ascending order already, as the listpack requires.
fn pack_sorted_set(count: u64, input: &mut Input<'_>) -> Option<Vec<u8>> {
    let mut listpack = Listpack::new();
    for _ in 0..count {
        listpack.add(read_element(input)?);
        let score = f64::from_le_bytes(input.array().ok()?);
        if (score as i64 as f64).to_bits() == score.to_bits() {
            listpack.integer(score as i64);
        } else {
            // This is the shortest text that yields the same number. Unlike `Display`, it has an exponent instead of many zeros.
            listpack.string(format!("{score:?}").as_bytes());
        }
    }
    Some(listpack.finish())
}

/// An intset has the width of its numbers, their count, and the numbers in ascending order.
fn pack_integers(count: u64, input: &mut Input<'_>) -> Option<Vec<u8>> {
    let mut numbers: Vec<i64> =
        (0..count).map(|_| wire::resp::integer(read_string(input)?)).collect::<Option<_>>()?;
    numbers.sort_unstable();
    let width = match (*numbers.last()?).max(!numbers[0]) {
        ..0x8000 => 2,
        0x8000..0x8000_0000 => 4,
        _ => 8,
    };
    let mut bytes = [width as u32, count as u32].map(u32::to_le_bytes).concat();
    numbers.iter().for_each(|number| bytes.extend_from_slice(&number.to_le_bytes()[..width]));
    Some(bytes)
}

fn read_element<'a>(input: &mut Input<'a>) -> Option<&'a [u8]> {
    read_string(input).filter(|element| element.len() <= ELEMENT_BYTES_MAX)
}

fn read_string<'a>(input: &mut Input<'a>) -> Option<&'a [u8]> {
    input.length().and_then(|length| input.take(length)).ok()
}
