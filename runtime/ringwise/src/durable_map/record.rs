//! The format of a map's log records and snapshot parts: [`MAGIC`], [`VERSION`], and any number of operations.
//!
//! An operation is a tag byte and its fields. Numbers are little-endian, and a byte string begins with its 32-bit length.
//!
//! Format 2 has the same layout as format 1, but a key that begins with [`PINNED`] belongs to core 0. It is written only for such keys, so
//! that an earlier release refuses them instead of moving them to another core.

use machine::CoreId;

const MAGIC: &[u8] = b"\xffmap";
const VERSION: u8 = 1;
const VERSION_WITH_PINNED_KEYS: u8 = 2;

/// The first byte of the keys that an app keeps on core 0. No UTF-8 text contains it.
pub(crate) const PINNED: u8 = 0xff;

const INSERT: u8 = 1;
const REMOVE: u8 = 2;
const CLEAR: u8 = 3;

#[derive(Clone, Copy)]
pub(crate) enum Operation<'a> {
    Insert {
        key: &'a [u8],
        value: &'a [u8],
    },
    Remove {
        key: &'a [u8],
    },
    /// Removes all keys that `core` owns on a node with `cores` cores.
    Clear {
        core: CoreId,
        cores: u16,
    },
}

/// Appends a record with these operations to `output`.
pub(super) fn write<'a>(
    has_pinned_keys: bool,
    operations: impl IntoIterator<Item = Operation<'a>>,
    output: &mut Vec<u8>,
) {
    output.extend_from_slice(MAGIC);
    output.push(if has_pinned_keys { VERSION_WITH_PINNED_KEYS } else { VERSION });
    operations.into_iter().for_each(|operation| operation.write(output));
}

/// Returns a record that has no operations yet, with `capacity` bytes reserved for operations.
pub(super) fn empty(has_pinned_keys: bool, capacity: usize) -> Vec<u8> {
    let mut record = Vec::with_capacity(MAGIC.len() + 1 + capacity);
    write(has_pinned_keys, [], &mut record);
    record
}

/// Passes each operation of a record to `apply`. The error is a message for the operator.
pub(super) fn read<'a>(
    accepts_pinned_keys: bool,
    record: &'a [u8],
    mut apply: impl FnMut(Operation<'a>),
) -> Result<(), String> {
    const FOREIGN: &str = "the data directory contains records that `DurableMap` did not write: \
                           run the program that wrote them, or use another directory";
    let (&version, mut rest) = record.strip_prefix(MAGIC).and_then(<[u8]>::split_first).ok_or(FOREIGN)?;
    let newest = if accepts_pinned_keys { VERSION_WITH_PINNED_KEYS } else { VERSION };
    if !(VERSION..=newest).contains(&version) {
        return Err(format!(
            "the data directory contains a `DurableMap` in format {version}, but this program supports only up to format \
             {newest}: run a newer release"
        ));
    }
    while !rest.is_empty() {
        apply(Operation::read(&mut rest).ok_or(FOREIGN)?);
    }
    Ok(())
}

impl<'a> Operation<'a> {
    /// Returns the encoded size in bytes.
    pub(crate) fn size(self) -> usize {
        1 + match self {
            Self::Insert { key, value } => 2 * size_of::<u32>() + key.len() + value.len(),
            Self::Remove { key } => size_of::<u32>() + key.len(),
            Self::Clear { .. } => 2 * size_of::<u16>(),
        }
    }

    pub(crate) fn key(self) -> Option<&'a [u8]> {
        match self {
            Self::Insert { key, .. } | Self::Remove { key } => Some(key),
            Self::Clear { .. } => None,
        }
    }

    pub(crate) fn write(self, record: &mut Vec<u8>) {
        match self {
            Self::Insert { key, value } => {
                record.push(INSERT);
                write_bytes(key, record);
                write_bytes(value, record);
            }
            Self::Remove { key } => {
                record.push(REMOVE);
                write_bytes(key, record);
            }
            Self::Clear { core, cores } => {
                record.push(CLEAR);
                record.extend(core.0.to_le_bytes());
                record.extend(cores.to_le_bytes());
            }
        }
    }

    fn read(input: &mut &'a [u8]) -> Option<Self> {
        match read_array(input)? {
            [INSERT] => Some(Self::Insert { key: read_bytes(input)?, value: read_bytes(input)? }),
            [REMOVE] => Some(Self::Remove { key: read_bytes(input)? }),
            [CLEAR] => {
                let core = u16::from_le_bytes(read_array(input)?);
                let cores = u16::from_le_bytes(read_array(input)?);
                (core < cores).then_some(Self::Clear { core: CoreId(core), cores })
            }
            _ => None,
        }
    }
}

fn write_bytes(bytes: &[u8], record: &mut Vec<u8>) {
    let length = u32::try_from(bytes.len()).expect("`insert` limits the size of an entry");
    record.extend(length.to_le_bytes());
    record.extend_from_slice(bytes);
}

fn read_array<const N: usize>(input: &mut &[u8]) -> Option<[u8; N]> {
    input.split_off(..N)?.try_into().ok()
}

fn read_bytes<'a>(input: &mut &'a [u8]) -> Option<&'a [u8]> {
    let length = u32::from_le_bytes(read_array(input)?);
    input.split_off(..length as usize)
}
