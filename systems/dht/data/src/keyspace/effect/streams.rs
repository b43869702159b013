//! The effects on streams. The kind bytes 32..=63 are reserved for them.
//!
//! The fields of an effect are stored in the order of their declaration. An ID is two varints. An optional number is stored as its value
//! plus one, or as 0 if it is `None`. A list is the number of its items, followed by the items.

use super::encoding::Reader;
use crate::config::message_window::MessageWindow;
use crate::values::stream::{Activity, Counters, Delivery, Entry, Id, Message, Position, Stream, Totals};
use crate::values::varint;
use core::fmt::NumBuffer;
use std::borrow::Cow;
use std::sync::Arc;

/// A snapshot writes a stream's entries, and a consumer's pending entries, in batches of at most this many.
const BATCH: usize = 128;

/// A change to a stream. `Add`, `Counters`, `Group` and `Window` create the stream if it does not exist.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StreamEffect<'a> {
    /// An entry with alternating names and values is appended. Its ID becomes the stream's last ID, and `entries_added` is incremented.
    Add {
        id: Id,
        words: List<'a, &'a [u8]>,
    },
    /// Removes this many of the oldest entries.
    Trim {
        count: u64,
        /// A [hint](write_hint): the number of entries that are left.
        remaining: Option<u64>,
    },
    /// An entry is removed, which may raise the maximal deleted ID.
    Delete(Id),
    Counters(Counters),
    /// Sets the position of a consumer group, and creates the group if it does not exist.
    Group {
        group: &'a [u8],
        position: Position,
        /// A [hint](write_hint): whether the group is created.
        is_new: Option<bool>,
    },
    RemoveGroup(&'a [u8]),
    /// Sets the activity times of a consumer, and creates the consumer if it does not exist.
    Consumer {
        group: &'a [u8],
        consumer: &'a [u8],
        activity: Activity,
    },
    /// The consumer is removed with its pending entries.
    RemoveConsumer {
        group: &'a [u8],
        consumer: &'a [u8],
    },
    /// These entries are pending for the consumer, whichever consumer had them before.
    Assign {
        group: &'a [u8],
        consumer: &'a [u8],
        deliveries: List<'a, Delivery>,
    },
    /// These entries are no longer pending.
    Acknowledge {
        group: &'a [u8],
        ids: List<'a, Id>,
    },
    /// Replaces the window for idempotent producers, and forgets all their messages.
    Window(MessageWindow),
    /// A message has added the entry `id`. It is counted in the totals, and evicts its producer's first message if the window is full.
    Remember {
        message: Message<'a>,
        id: Id,
    },
    /// Forgets the oldest among the first messages of all producers. The least name of a producer breaks a tie.
    Forget,
    Totals(Totals),
}

// These numbers are stored on disk, so they never change.
const ADD: u8 = 32;
const TRIM: u8 = 33;
const DELETE: u8 = 34;
const COUNTERS: u8 = 35;
const GROUP: u8 = 36;
const REMOVE_GROUP: u8 = 37;
const CONSUMER: u8 = 38;
const REMOVE_CONSUMER: u8 = 39;
const ASSIGN: u8 = 40;
const ACKNOWLEDGE: u8 = 41;
const WINDOW: u8 = 42;
const REMEMBER: u8 = 43;
const FORGET: u8 = 44;
const TOTALS: u8 = 45;

/// A list within an effect. A command supplies a slice of items, whereas a list that is read from the log stays encoded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum List<'a, T> {
    Items(&'a [T]),
    /// The bytes, including the count, have been validated.
    Encoded(&'a [u8]),
}

impl<'a> StreamEffect<'a> {
    pub(super) fn write(&self, into: &mut Vec<u8>) {
        match *self {
            Self::Add { id, words } => write(ADD, (id, words), into),
            Self::Trim { count, remaining } => {
                write_hint(remaining, into);
                write(TRIM, count, into)
            }
            Self::Delete(id) => write(DELETE, id, into),
            Self::Counters(Counters { last_id, max_deleted_id, entries_added }) => {
                write(COUNTERS, (last_id, (max_deleted_id, entries_added)), into)
            }
            Self::Group { group, position, is_new } => {
                write_hint(is_new.map(u64::from), into);
                write(GROUP, (group, (position.last_id, position.entries_read)), into)
            }
            Self::RemoveGroup(group) => write(REMOVE_GROUP, group, into),
            Self::Consumer { group, consumer, activity } => {
                write(CONSUMER, ((group, consumer), (activity.seen_ms, activity.active_ms)), into)
            }
            Self::RemoveConsumer { group, consumer } => write(REMOVE_CONSUMER, (group, consumer), into),
            Self::Assign { group, consumer, deliveries } => {
                write(ASSIGN, ((group, consumer), deliveries), into)
            }
            Self::Acknowledge { group, ids } => write(ACKNOWLEDGE, (group, ids), into),
            Self::Window(window) => {
                write(WINDOW, (u64::from(window.duration_s), u64::from(window.size_max)), into)
            }
            Self::Remember { message, id } => write(REMEMBER, ((message.producer, message.name), id), into),
            Self::Forget => into.push(FORGET),
            Self::Totals(totals) => write(TOTALS, (totals.added, totals.duplicates), into),
        }
    }

    pub(super) fn read(kind: u8, reader: &mut Reader<'a>) -> Option<Self> {
        let bytes = &mut reader.0;
        let (kind, hint) = match take_hint(kind, bytes) {
            Some(hint) => (*bytes.split_off_first()?, Some(hint)),
            None => (kind, None),
        };
        Some(match kind {
            ADD => Self::Add { id: read(bytes)?, words: read(bytes)? },
            TRIM => Self::Trim { count: read(bytes)?, remaining: hint },
            DELETE => Self::Delete(read(bytes)?),
            COUNTERS => Self::Counters(Counters {
                last_id: read(bytes)?,
                max_deleted_id: read(bytes)?,
                entries_added: read(bytes)?,
            }),
            GROUP => Self::Group {
                group: read(bytes)?,
                position: Position { last_id: read(bytes)?, entries_read: read(bytes)? },
                is_new: hint.map(|hint| hint != 0),
            },
            REMOVE_GROUP => Self::RemoveGroup(read(bytes)?),
            CONSUMER => Self::Consumer {
                group: read(bytes)?,
                consumer: read(bytes)?,
                activity: Activity { seen_ms: read(bytes)?, active_ms: read(bytes)? },
            },
            REMOVE_CONSUMER => Self::RemoveConsumer { group: read(bytes)?, consumer: read(bytes)? },
            ASSIGN => Self::Assign { group: read(bytes)?, consumer: read(bytes)?, deliveries: read(bytes)? },
            ACKNOWLEDGE => Self::Acknowledge { group: read(bytes)?, ids: read(bytes)? },
            WINDOW => Self::Window(MessageWindow::new(read(bytes)?, read(bytes)?)?),
            REMEMBER => Self::Remember {
                message: Message { producer: read(bytes)?, name: read(bytes)? },
                id: read(bytes)?,
            },
            FORGET => Self::Forget,
            TOTALS => Self::Totals(Totals { added: read(bytes)?, duplicates: read(bytes)? }),
            _ => return None,
        })
    }
}

fn write<'a>(kind: u8, fields: impl Field<'a>, into: &mut Vec<u8>) {
    into.push(kind);
    fields.write(into);
}

/// Writes a hint as an `Assign` without a group and without deliveries, whose consumer is the number.
fn write_hint(hint: Option<u64>, into: &mut Vec<u8>) {
    if let Some(hint) = hint {
        let significant = size_of::<u64>() - hint.leading_zeros() as usize / 8;
        write(ASSIGN, ((&b""[..], &hint.to_le_bytes()[..significant]), 0), into);
    }
}

/// Advances past an effect of this kind only if it is a hint.
fn take_hint(kind: u8, bytes: &mut &[u8]) -> Option<u64> {
    let mut rest = bytes.strip_prefix(&[0]).filter(|_| kind == ASSIGN)?;
    let number: &[u8] = read(&mut rest)?;
    *bytes = rest.strip_prefix(&[0])?;
    Some(number.iter().rfold(0, |high, byte| high << 8 | u64::from(*byte)))
}

fn read<'a, T: Field<'a>>(bytes: &mut &'a [u8]) -> Option<T> {
    T::read(bytes)
}

/// A field of an effect.
pub trait Field<'a>: Copy {
    fn write(self, into: &mut Vec<u8>);

    /// Reads the field at the front of `bytes` and advances past it.
    fn read(bytes: &mut &'a [u8]) -> Option<Self>;
}

impl Field<'_> for u64 {
    fn write(self, into: &mut Vec<u8>) {
        varint::write(self, into);
    }

    fn read(bytes: &mut &[u8]) -> Option<Self> {
        let (number, length) = varint::read(*bytes)?;
        *bytes = &bytes[length..];
        Some(number)
    }
}

impl Field<'_> for Option<u64> {
    fn write(self, into: &mut Vec<u8>) {
        self.map_or(0, |number| number.wrapping_add(1)).write(into);
    }

    fn read(bytes: &mut &[u8]) -> Option<Self> {
        Some(u64::read(bytes)?.checked_sub(1))
    }
}

impl<'a> Field<'a> for &'a [u8] {
    fn write(self, into: &mut Vec<u8>) {
        varint::write(self.len() as u64, into);
        into.extend_from_slice(self);
    }

    fn read(bytes: &mut &'a [u8]) -> Option<Self> {
        let length = usize::try_from(u64::read(bytes)?).ok()?;
        bytes.split_off(..length)
    }
}

impl<'a, A: Field<'a>, B: Field<'a>> Field<'a> for (A, B) {
    fn write(self, into: &mut Vec<u8>) {
        self.0.write(into);
        self.1.write(into);
    }

    fn read(bytes: &mut &'a [u8]) -> Option<Self> {
        Some((read(bytes)?, read(bytes)?))
    }
}

impl Field<'_> for Id {
    fn write(self, into: &mut Vec<u8>) {
        (self.ms, self.seq).write(into);
    }

    fn read(bytes: &mut &[u8]) -> Option<Self> {
        Some(Self { ms: read(bytes)?, seq: read(bytes)? })
    }
}

impl Field<'_> for Delivery {
    fn write(self, into: &mut Vec<u8>) {
        (self.id, (self.time_ms, self.count)).write(into);
    }

    fn read(bytes: &mut &[u8]) -> Option<Self> {
        Some(Self { id: read(bytes)?, time_ms: read(bytes)?, count: read(bytes)? })
    }
}

impl<'a, T: Field<'a>> Field<'a> for List<'a, T> {
    fn write(self, into: &mut Vec<u8>) {
        match self {
            Self::Items(items) => {
                varint::write(items.len() as u64, into);
                items.iter().for_each(|item| item.write(into));
            }
            Self::Encoded(bytes) => into.extend_from_slice(bytes),
        }
    }

    fn read(bytes: &mut &'a [u8]) -> Option<Self> {
        let start = *bytes;
        (0..u64::read(bytes)?).try_for_each(|_| T::read(bytes).map(drop))?;
        Some(Self::Encoded(&start[..start.len() - bytes.len()]))
    }
}

impl<'a, T: Field<'a>> List<'a, T> {
    pub(crate) fn items(self) -> Cow<'a, [T]> {
        match self {
            Self::Items(items) => items.into(),
            Self::Encoded(mut bytes) => {
                (0..u64::read(&mut bytes).unwrap_or(0)).map_while(|_| T::read(&mut bytes)).collect()
            }
        }
    }
}

/// Writes a large stream to a snapshot in steps. `copy` is the snapshot's own copy of the stream. Each call appends effects until `into`
/// has about `length_max` bytes. Returns whether the value is complete. The written entries, groups and messages are removed from the
/// copy, so the cursor only counts the calls.
pub(crate) fn write_some(copy: &mut Stream, cursor: &mut u64, length_max: usize, into: &mut Vec<u8>) -> bool {
    if *cursor == 0 && copy.producers().is_some() {
        StreamEffect::Window(copy.window()).write(into);
    }
    *cursor += 1;
    loop {
        if copy.len() > 0 {
            let mut count = 0;
            for entry in copy.entries().iter().take(BATCH) {
                write_entry(entry, into);
                count += 1;
                if into.len() >= length_max {
                    break;
                }
            }
            copy.trim(count);
        } else if move_from_first_group(copy, into).or_else(|| move_message(copy, into)).is_none() {
            if copy.producers().is_some() {
                StreamEffect::Totals(copy.totals()).write(into);
            }
            StreamEffect::Counters(copy.counters()).write(into);
            return true;
        }
        if into.len() >= length_max {
            return false;
        }
    }
}

/// Writes a [`StreamEffect::Add`] without collecting the words first.
fn write_entry(entry: Entry<'_>, into: &mut Vec<u8>) {
    let fields = entry.fields();
    write(ADD, (entry.id, 2 * fields.len() as u64), into);
    fields.flatten().for_each(|word| word.as_bytes(&mut NumBuffer::new()).write(into));
}

/// Writes the oldest message, and removes it from the copy. Returns `None` if there is no message.
fn move_message(copy: &mut Stream, into: &mut Vec<u8>) -> Option<()> {
    let (message, id) = copy.producers()?.oldest()?;
    StreamEffect::Remember { message, id }.write(into);
    copy.producers_mut().forget_oldest()
}

/// Writes the first group and a batch of its first consumer's pending entries, and removes the written entries from the copy. A consumer or
/// group is removed once it has been written completely. Returns `None` if there is no group.
fn move_from_first_group(copy: &mut Stream, into: &mut Vec<u8>) -> Option<()> {
    let first = copy.groups().next()?;
    let group = &Arc::clone(&first.name);
    StreamEffect::Group { group, position: first.position, is_new: None }.write(into);
    let Some(owner) = first.consumers().next() else { return copy.remove_group(group).map(drop) };
    let consumer = &Arc::clone(&owner.name);
    StreamEffect::Consumer { group, consumer, activity: owner.activity }.write(into);
    let deliveries: Vec<Delivery> =
        first.pending_of(owner, Id::MIN).take(BATCH).map(|pending| pending.delivery).collect();
    if !deliveries.is_empty() {
        StreamEffect::Assign { group, consumer, deliveries: List::Items(&deliveries) }.write(into);
    }
    copy.edit_group(group, |group| match deliveries.len() {
        BATCH => deliveries.iter().for_each(|delivery| _ = group.acknowledge(delivery.id)),
        _ => _ = group.remove_consumer(consumer),
    })
}
