//! Stores a decoded value through the ordinary methods of `Keyspace`, so that the change is logged and the value's memory is counted.

use super::pieces::Piece;
use super::value::{Decoded, DecodedStream, SAME_FIELD, SAME_MEMBER, SAME_SORTED_MEMBER};
use crate::config::message_window::MessageWindow;
use crate::keyspace::streams::StreamEditor;
use crate::keyspace::{Key, Keyspace};
use crate::values::hash::Field;
use crate::values::list::End;
use crate::values::sorted_set::Element;
use crate::values::stream::{Message, Totals};
use machine::WallTime;
use state::{Expiry, Value};

/// The latest expiry that a hash field can have, which is in the year 4199. Valkey can store later expiries, which are clamped to this
/// value.
const FIELD_EXPIRY_MAX_MS: i64 = (1 << 46) - 1;

const CHANGED: &str = "the key has changed between two pieces of its value";

/// Replaces the value and the expiry of a key. Fields that have expired are left out. If the value has an unsupported type, the key is
/// removed and nothing is stored.
pub fn store(keyspace: &mut Keyspace<'_>, key: Key<'_>, value: &Decoded<'_>, expiry: Option<WallTime>) {
    store_piece(keyspace, key, value, expiry, Piece::WHOLE).expect("a whole value has been checked");
}

/// Like [`store`], but a piece after the first is added to the value.
///
/// # Errors
/// Returns the reason if the piece conflicts with the earlier ones. The key then has only a part of its value.
pub fn store_piece(
    keyspace: &mut Keyspace<'_>,
    key: Key<'_>,
    value: &Decoded<'_>,
    expiry: Option<WallTime>,
    piece: Piece,
) -> Result<(), &'static str> {
    if piece.is_first {
        keyspace.remove(key);
    }
    let now = keyspace.now;
    if expiry.is_some_and(|expiry| expiry <= now) {
        return Ok(());
    }
    let require = |holds: bool, reason| if holds { Ok(()) } else { Err(reason) };
    let stored = match value {
        Decoded::String(bytes) => {
            keyspace.set_string(key, Value::Bytes(bytes), expiry.map_or(Expiry::Never, Expiry::At));
            return Ok(());
        }
        Decoded::List(elements) => keyspace.edit_list(key, |list| {
            elements.iter().for_each(|element| list.push(End::Back, element));
            Ok(())
        }),
        Decoded::Set(members) => keyspace
            .edit_set(key, |set| require(set.insert_all(members.iter()) == members.len(), SAME_MEMBER)),
        Decoded::SortedSet(members, scores) => keyspace.edit_sorted_set(key, |set| {
            let mut elements = members.iter().zip(scores).map(|(member, &score)| Element { score, member });
            let are_new =
                set.try_fill(elements.clone()) || elements.all(|element| set.insert(element).is_none());
            require(are_new, SAME_SORTED_MEMBER)
        }),
        Decoded::Hash(fields, expiries) => keyspace.edit_hash(key, |hash| {
            for (index, expiry) in expiries.iter().enumerate() {
                let expiry = expiry.map(|at_ms| at_ms.clamp(1, FIELD_EXPIRY_MAX_MS) as u64);
                if expiry.is_none_or(|at_ms| at_ms > now.millis()) {
                    let field = Field::new(fields.get(2 * index), fields.get(2 * index + 1), expiry);
                    require(hash.set(field), SAME_FIELD)?;
                }
            }
            Ok(())
        }),
        Decoded::Stream(decoded) => {
            let now_ms = keyspace.clock_ms;
            keyspace.edit_stream(key, |stream| {
                if piece.is_first {
                    stream.begin_whole_value();
                }
                fill_stream(stream, decoded).ok_or(CHANGED)?;
                fill_producers(stream, decoded, now_ms);
                Ok(())
            })
        }
        Decoded::Unsupported(_) => return Ok(()),
    };
    stored.unwrap_or(Err(CHANGED))?;
    if expiry.is_some() {
        keyspace.set_expiry(key, expiry);
    }
    Ok(())
}

fn fill_stream(stream: &mut StreamEditor<'_, '_>, decoded: &DecodedStream) -> Option<()> {
    let mut words = Vec::new();
    for entry in &decoded.entries {
        let fields = entry.names.clone().zip(entry.first_value..);
        words.clear();
        words.extend(fields.flat_map(|(name, value)| [decoded.names.get(name), decoded.values.get(value)]));
        stream.add(entry.id, &words)?;
    }
    if let Some(counters) = decoded.counters {
        stream.set_counters(counters)?;
    }
    for group in &decoded.groups {
        stream.set_group(&group.name, group.position);
        for consumer in &group.consumers {
            stream.set_consumer(&group.name, &consumer.name, consumer.activity)?;
            stream.assign(&group.name, &consumer.name, &consumer.pending)?;
        }
    }
    Some(())
}

/// Stores the window, the totals, and the messages that have not expired. A stream that never had a producer stays without that state.
fn fill_producers(stream: &mut StreamEditor<'_, '_>, decoded: &DecodedStream, now_ms: u64) {
    let DecodedStream { window, messages, message_ids, totals, .. } = decoded;
    let is_unused =
        *window == MessageWindow::STANDARD && message_ids.is_empty() && *totals == Totals::default();
    if is_unused {
        return;
    }
    stream.set_window(*window);
    for (index, id) in message_ids.iter().enumerate().filter(|(_, id)| window.expiry_ms(id.ms) > now_ms) {
        stream
            .remember(Message { producer: messages.get(2 * index), name: messages.get(2 * index + 1) }, *id);
    }
    stream.set_totals(*totals);
}
