//! Effects, which describe changes to the data. In storage format 3, both the log and snapshots consist of effects.
//!
//! An effect describes a result and not a command, so applying it does not depend on the time or on random numbers. Its encoding is
//! one byte for its kind, followed by its fields.
//!
//! A few effects have a *hint*, which only their [translation] into Redis's commands needs. Version 0.1.6 logs no hints and must be able to
//! skip them, so a hint is encoded as a preceding effect that changes nothing.

pub mod buffers;
mod encoding;
pub(crate) mod libraries;
pub mod parts;
pub(crate) mod sets;
pub(crate) mod sorted_sets;
pub mod streams;
pub mod translation;
pub mod users;
mod whole_values;

pub(crate) use whole_values::write_value;
pub use whole_values::write_value_in_parts;

use crate::keyspace::programs::DefinitionsVersion;
use crate::values::hash::Field;
use crate::values::list::End;
use encoding::{Reader, write};
use machine::WallTime;
use scripting::Library;
use sets::SetEffect;
use sorted_sets::SortedSetEffect;
use state::{Slot, SlotSet};
use streams::StreamEffect;

/// The size in bytes of a bitmap with one bit for each slot.
const BITMAP_BYTES: usize = Slot::COUNT / 8;

/// Identifies the connection that has popped an element from a job queue (a list that matches `--job-queues`). The value is unique across
/// all leaders.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Consumer {
    pub(super) term: u64,
    pub(super) client: u64,
}

impl Consumer {
    fn read(reader: &mut Reader<'_>) -> Option<Self> {
        Some(Self { term: reader.number()?, client: reader.number()? })
    }
}

/// Gives the value and the expiry of an existing key to another key, whatever that key was before. It ignores the selected key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Move<'a> {
    pub(super) from_database: u8,
    pub(super) to_database: u8,
    /// Set for COPY.
    pub(super) keeps_source: bool,
    pub(super) from: &'a [u8],
    pub(super) to: &'a [u8],
}

impl Move<'_> {
    /// The slots of the source and of the destination.
    #[cold]
    fn slots(self) -> [Slot; 2] {
        [self.from, self.to].map(Slot::of)
    }
}

/// The place of a new element in a list, as LINSERT names it: on this side of the first element that has these bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Pivot<'a>(pub(crate) End, pub(crate) &'a [u8]);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Effect<'a> {
    /// Selects the key that the following effects change. The slot lets recovery skip other cores' keys without hashing them.
    Key {
        database: u8,
        slot: Slot,
        name: &'a [u8],
    },
    Delete,
    Expiry(Option<WallTime>),
    /// The key is now this string, whatever it was before.
    Set {
        value: &'a [u8],
        expiry: Option<WallTime>,
    },
    /// These bytes overwrite or extend the string, with zeros in any gap.
    Patch {
        offset: u64,
        bytes: &'a [u8],
    },
    SetField(Field<'a>),
    RemoveField(&'a [u8]),
    FieldExpiry {
        name: &'a [u8],
        expiry: Option<u64>,
    },
    Push(End, &'a [u8]),
    /// Removes this many elements from one end of the list.
    Trim(End, u64),
    SetElement(u64, &'a [u8]),
    InsertElement {
        index: u64,
        element: &'a [u8],
        /// A hint, which is encoded as the removal of no elements.
        pivot: Option<Pivot<'a>>,
    },
    /// Removes this many elements that equal the given bytes, searching from the given end of the list.
    RemoveEqual(End, u64, &'a [u8]),
    /// Marks an element that was popped from the given end of a job queue as pending, which means that its client may not have received it
    /// yet. A separate effect records the pop.
    AddPendingJob(Consumer, End, &'a [u8]),
    RemovePendingJob(Consumer),
    OnSet(SetEffect<'a>),
    OnSortedSet(SortedSetEffect<'a>),
    OnStream(StreamEffect<'a>),
    Move(Move<'a>),
    /// All keys of these slots are removed from a database.
    Flush {
        database: u8,
        slots: &'a [u8; BITMAP_BYTES],
    },
    Swap(u8, u8),
    /// Adds an [encoded](libraries::encode) function library. No existing library has the same name.
    AddLibrary(&'a [u8]),
    /// Removes the function library of this name.
    RemoveLibrary(&'a [u8]),
    FlushLibraries,
    /// Adds the script with this source code. Scripts are logged only on a replicated node.
    AddScript(&'a [u8]),
    FlushScripts,
    DefinitionsVersion(DefinitionsVersion),
    /// Applies [encoded](users::encode) changes to the users. Such changes are logged only on a replicated node.
    ChangeUsers(&'a [u8]),
    /// Replaces the [state of REPLICAOF](super::upstream) with this serialized value.
    Upstream(&'a [u8]),
    /// Replaces the shard's [stored settings](crate::config::stored_settings) with this serialized value.
    Settings(&'a [u8]),
    /// Replaces the shard's [slot ownership](super::ownership) with this serialized value.
    SetOwnership(&'a [u8]),
    /// Applies another shard's effects to the slots that are being imported. `total` is the number of bytes of effects that the import has
    /// received, including these.
    Import {
        total: u64,
        effects: &'a [u8],
    },
}

/// The data that an effect concerns.
#[derive(Clone, Copy, Debug)]
pub enum Scope {
    /// The effect is an `Effect::Key`, which selects a key in this slot.
    NewKey(Slot),
    /// The effect changes the key that the last `Effect::Key` selected.
    Key,
    /// The effect is an `Effect::Move` from the first slot to the second.
    TwoKeys([Slot; 2]),
    Databases,
    /// The effect changes data that belong to no slot.
    Shard,
}

// These numbers are stored on disk, so they never change.
const KEY: u8 = 1;
const DELETE: u8 = 2;
const EXPIRY: u8 = 3;
const SET: u8 = 4;
const PATCH: u8 = 5;
const FLUSH: u8 = 6;
const SWAP: u8 = 7;
const SET_FIELD: u8 = 8;
const REMOVE_FIELD: u8 = 9;
const FIELD_EXPIRY: u8 = 10;
const PUSH: u8 = 11;
const TRIM: u8 = 12;
const SET_ELEMENT: u8 = 13;
const INSERT_ELEMENT: u8 = 14;
const REMOVE_EQUAL: u8 = 15;
const ADD_LIBRARY: u8 = 64;
const REMOVE_LIBRARY: u8 = 65;
const FLUSH_LIBRARIES: u8 = 66;
const ADD_SCRIPT: u8 = 67;
const FLUSH_SCRIPTS: u8 = 68;
const CHANGE_USERS: u8 = 69;
const DEFINITIONS_VERSION: u8 = 70;
const SETTINGS: u8 = 71;
const ADD_PENDING_JOB: u8 = 80;
const REMOVE_PENDING_JOB: u8 = 81;
const SET_OWNERSHIP: u8 = 96;
const IMPORT: u8 = 97;
const MOVE: u8 = 112;
const COPY: u8 = 113;
const UPSTREAM: u8 = 120;

impl<'a> Effect<'a> {
    #[inline]
    pub fn scope(&self) -> Scope {
        match *self {
            Self::Key { slot, .. } => Scope::NewKey(slot),
            Self::Delete | Self::Expiry(_) | Self::Set { .. } | Self::Patch { .. } => Scope::Key,
            Self::SetField(_) | Self::RemoveField(_) | Self::FieldExpiry { .. } => Scope::Key,
            Self::Push(..) | Self::Trim(..) | Self::SetElement(..) | Self::InsertElement { .. } => Scope::Key,
            Self::RemoveEqual(..) | Self::AddPendingJob(..) | Self::RemovePendingJob(_) => Scope::Key,
            Self::OnSet(_) | Self::OnSortedSet(_) | Self::OnStream(_) => Scope::Key,
            Self::Move(moved) => Scope::TwoKeys(moved.slots()),
            Self::Flush { .. } | Self::Swap(..) => Scope::Databases,
            Self::AddLibrary(_) | Self::RemoveLibrary(_) | Self::FlushLibraries => Scope::Shard,
            Self::AddScript(_) | Self::FlushScripts | Self::ChangeUsers(_) => Scope::Shard,
            Self::SetOwnership(_) | Self::Import { .. } | Self::Upstream(_) => Scope::Shard,
            Self::DefinitionsVersion(_) | Self::Settings(_) => Scope::Shard,
        }
    }

    /// Appends the encoded effect. It is always inlined, because most callers pass a fixed variant, which lets the compiler remove the
    /// `match`.
    #[inline(always)]
    pub fn write(&self, into: &mut Vec<u8>) {
        // No stored expiry is 0, so 0 stands for none.
        let micros = |expiry: Option<WallTime>| expiry.map_or(0, WallTime::micros);
        match *self {
            Self::Key { database, slot, name } => {
                let [low, high] = slot.number().to_le_bytes();
                write(&[KEY, database, low, high], &[], &[name], into);
            }
            Self::Delete => into.push(DELETE),
            Self::Expiry(expiry) => write(&[EXPIRY], &[micros(expiry)], &[], into),
            Self::Set { value, expiry } => write(&[SET], &[micros(expiry)], &[value], into),
            Self::Patch { offset, bytes } => write(&[PATCH], &[offset], &[bytes], into),
            Self::SetField(field) => {
                let expiry = field.expiry.unwrap_or(0);
                field.value.with_bytes(|value| write(&[SET_FIELD], &[expiry], &[field.name, value], into))
            }
            Self::RemoveField(name) => write(&[REMOVE_FIELD], &[], &[name], into),
            Self::FieldExpiry { name, expiry } => {
                write(&[FIELD_EXPIRY], &[expiry.unwrap_or(0)], &[name], into)
            }
            Self::Push(end, element) => write(&[PUSH, end as u8], &[], &[element], into),
            Self::Trim(end, count) => write(&[TRIM, end as u8], &[count], &[], into),
            Self::SetElement(index, element) => write(&[SET_ELEMENT], &[index], &[element], into),
            Self::InsertElement { index, element, pivot } => {
                if let Some(Pivot(side, pivot)) = pivot {
                    write(&[REMOVE_EQUAL, side as u8], &[0], &[pivot], into);
                }
                write(&[INSERT_ELEMENT], &[index], &[element], into)
            }
            Self::RemoveEqual(end, count, element) => {
                write(&[REMOVE_EQUAL, end as u8], &[count], &[element], into)
            }
            Self::AddPendingJob(Consumer { term, client }, end, element) => {
                write(&[ADD_PENDING_JOB, end as u8], &[term, client], &[element], into)
            }
            Self::RemovePendingJob(Consumer { term, client }) => {
                write(&[REMOVE_PENDING_JOB], &[term, client], &[], into)
            }
            Self::OnSet(effect) => effect.write(into),
            Self::OnSortedSet(effect) => effect.write(into),
            Self::OnStream(effect) => effect.write(into),
            Self::Move(Move { from_database, to_database, keeps_source, from, to }) => write(
                &[if keeps_source { COPY } else { MOVE }, from_database, to_database],
                &[],
                &[from, to],
                into,
            ),
            Self::Flush { database, slots } => write(&[FLUSH, database], &[], &[slots], into),
            Self::Swap(one, other) => into.extend_from_slice(&[SWAP, one, other]),
            Self::AddLibrary(encoded) => write(&[ADD_LIBRARY], &[], &[encoded], into),
            Self::RemoveLibrary(name) => write(&[REMOVE_LIBRARY], &[], &[name], into),
            Self::FlushLibraries => into.push(FLUSH_LIBRARIES),
            Self::AddScript(body) => write(&[ADD_SCRIPT], &[], &[body], into),
            Self::Upstream(archived) => write(&[UPSTREAM], &[], &[archived], into),
            Self::Settings(archived) => write(&[SETTINGS], &[], &[archived], into),
            Self::SetOwnership(encoded) => write(&[SET_OWNERSHIP], &[], &[encoded], into),
            Self::Import { total, effects } => write(&[IMPORT], &[total], &[effects], into),
            Self::DefinitionsVersion(version) => {
                write(&[DEFINITIONS_VERSION], &[version.changes, version.script_flushes], &[], into)
            }
            Self::FlushScripts => into.push(FLUSH_SCRIPTS),
            Self::ChangeUsers(encoded) => write(&[CHANGE_USERS], &[], &[encoded], into),
        }
    }

    /// Reads the effect at the front of `bytes` and advances past it. Returns `None` if the bytes are not a valid effect.
    #[inline]
    pub fn read(bytes: &mut &'a [u8]) -> Option<Self> {
        let mut reader = Reader(bytes);
        let effect = match reader.byte()? {
            KEY => Self::Key {
                database: reader.database()?,
                slot: Slot::new(u16::from_le_bytes([reader.byte()?, reader.byte()?]))?,
                name: reader.bytes()?,
            },
            DELETE => Self::Delete,
            EXPIRY => Self::Expiry(reader.optional()?.map(WallTime::from_micros)),
            SET => {
                Self::Set { expiry: reader.optional()?.map(WallTime::from_micros), value: reader.bytes()? }
            }
            PATCH => Self::Patch { offset: reader.number()?, bytes: reader.bytes()? },
            SET_FIELD => {
                let expiry = reader.optional()?;
                Self::SetField(Field::new(reader.bytes()?, reader.bytes()?, expiry))
            }
            REMOVE_FIELD => Self::RemoveField(reader.bytes()?),
            FIELD_EXPIRY => Self::FieldExpiry { expiry: reader.optional()?, name: reader.bytes()? },
            PUSH => Self::Push(reader.end()?, reader.bytes()?),
            TRIM => Self::Trim(reader.end()?, reader.number()?),
            SET_ELEMENT => Self::SetElement(reader.number()?, reader.bytes()?),
            INSERT_ELEMENT => Self::read_insertion(None, &mut reader)?,
            REMOVE_EQUAL => match (reader.end()?, reader.number()?, reader.bytes()?) {
                (end, count @ 1.., element) => Self::RemoveEqual(end, count, element),
                (side, 0, pivot) => {
                    reader.byte().filter(|kind| *kind == INSERT_ELEMENT)?;
                    Self::read_insertion(Some(Pivot(side, pivot)), &mut reader)?
                }
            },
            ADD_PENDING_JOB => {
                let end = reader.end()?;
                Self::AddPendingJob(Consumer::read(&mut reader)?, end, reader.bytes()?)
            }
            REMOVE_PENDING_JOB => Self::RemovePendingJob(Consumer::read(&mut reader)?),
            kind @ (MOVE | COPY) => Self::Move(Move {
                keeps_source: kind == COPY,
                from_database: reader.database()?,
                to_database: reader.database()?,
                from: reader.bytes()?,
                to: reader.bytes()?,
            }),
            FLUSH => Self::Flush { database: reader.database()?, slots: reader.bytes()?.try_into().ok()? },
            SWAP => Self::Swap(reader.database()?, reader.database()?),
            ADD_LIBRARY => Self::AddLibrary(reader.bytes()?),
            REMOVE_LIBRARY => Self::RemoveLibrary(reader.bytes()?),
            FLUSH_LIBRARIES => Self::FlushLibraries,
            ADD_SCRIPT => Self::AddScript(reader.bytes()?),
            UPSTREAM => Self::Upstream(reader.bytes()?),
            SETTINGS => Self::Settings(reader.bytes()?),
            DEFINITIONS_VERSION => Self::DefinitionsVersion(DefinitionsVersion {
                changes: reader.number()?,
                script_flushes: reader.number()?,
            }),
            FLUSH_SCRIPTS => Self::FlushScripts,
            CHANGE_USERS => Self::ChangeUsers(reader.bytes()?),
            SET_OWNERSHIP => Self::SetOwnership(reader.bytes()?),
            IMPORT => Self::Import { total: reader.number()?, effects: reader.bytes()? },
            kind @ 16..=19 => Self::OnSet(SetEffect::read(kind, &mut reader)?),
            kind @ 20..=31 => Self::OnSortedSet(SortedSetEffect::read(kind, &mut reader)?),
            kind @ 32..=63 => Self::OnStream(StreamEffect::read(kind, &mut reader)?),
            _ => return None,
        };
        *bytes = reader.0;
        Some(effect)
    }

    fn read_insertion(pivot: Option<Pivot<'a>>, reader: &mut Reader<'a>) -> Option<Self> {
        Some(Self::InsertElement { index: reader.number()?, element: reader.bytes()?, pivot })
    }
}

/// Writes the effect that adds a function library.
pub fn write_library(library: &Library, into: &mut Vec<u8>) {
    Effect::AddLibrary(&libraries::encode(library)).write(into);
}

/// Returns the union of the sets, as [`Effect::Flush`] stores it.
pub(crate) fn bitmap<'s>(sets: impl IntoIterator<Item = &'s SlotSet>) -> [u8; BITMAP_BYTES] {
    let mut bits = [0; BITMAP_BYTES];
    for set in sets {
        for (bytes, word) in bits.as_chunks_mut::<8>().0.iter_mut().zip(set.as_words()) {
            *bytes = (u64::from_le_bytes(*bytes) | word).to_le_bytes();
        }
    }
    bits
}

/// The inverse of [`bitmap`].
pub(crate) fn slots_of(bits: &[u8]) -> impl Iterator<Item = Slot> {
    Slot::all().filter(|slot| bits[slot.index() / 8] >> (slot.index() % 8) & 1 == 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_effect_is_read_as_written_and_a_truncated_one_is_invalid() {
        let expiry = Some(WallTime::from_micros(u64::MAX - 1));
        let slots = bitmap(&[[0..=0, 16_383..=16_383], [0..=0, 9..=9]].map(SlotSet::from_ranges));
        assert!(slots_of(&slots).map(Slot::number).eq([0, 9, 16_383]));
        let moved = Move { from_database: 1, to_database: 2, keeps_source: false, from: b"old", to: b"new" };
        let position = Default::default();
        let effects = [
            Effect::Key { database: 15, slot: Slot::of(b"key"), name: b"key" },
            Effect::Delete,
            Effect::Expiry(None),
            Effect::Set { value: &[7; 300], expiry },
            Effect::Patch { offset: 1 << 20, bytes: b"" },
            Effect::SetField(Field::new(b"name", b"value", Some(5))),
            Effect::RemoveField(b"name"),
            Effect::FieldExpiry { name: b"name", expiry: None },
            Effect::Push(End::Back, b"element"),
            Effect::Trim(End::Front, 200),
            Effect::SetElement(1, b"element"),
            Effect::InsertElement { index: 2, element: b"element", pivot: None },
            Effect::InsertElement { index: 2, element: b"element", pivot: Some(Pivot(End::Back, b"pivot")) },
            Effect::OnStream(StreamEffect::Trim { count: 3, remaining: None }),
            Effect::OnStream(StreamEffect::Trim { count: 3, remaining: Some(300) }),
            Effect::OnStream(StreamEffect::Group { group: b"", position, is_new: None }),
            Effect::OnStream(StreamEffect::Group { group: b"group", position, is_new: Some(false) }),
            Effect::RemoveEqual(End::Back, 3, b"element"),
            Effect::AddPendingJob(Consumer { term: 2, client: u64::MAX }, End::Back, b"element"),
            Effect::RemovePendingJob(Consumer { term: 2, client: 7 }),
            Effect::Flush { database: 3, slots: &slots },
            Effect::Swap(1, 2),
            Effect::Move(moved),
            Effect::Move(Move { keeps_source: true, ..moved }),
            Effect::AddLibrary(b"encoded"),
            Effect::RemoveLibrary(b"name"),
            Effect::FlushLibraries,
            Effect::AddScript(b"return 1"),
            Effect::FlushScripts,
            Effect::Upstream(b"archived"),
            Effect::Settings(b"archived"),
            Effect::DefinitionsVersion(DefinitionsVersion { changes: 300, script_flushes: 2 }),
            Effect::ChangeUsers(b"encoded"),
            Effect::SetOwnership(b"encoded"),
            Effect::Import { total: 300, effects: b"effects" },
        ];
        for effect in effects {
            let mut bytes = Vec::new();
            effect.write(&mut bytes);
            let mut rest = &bytes[..];
            assert_eq!((Effect::read(&mut rest), rest.len()), (Some(effect), 0));
            assert!(
                (0..bytes.len()).all(|length| Effect::read(&mut &bytes[..length]).is_none()),
                "{effect:?}"
            );
        }
    }
}
