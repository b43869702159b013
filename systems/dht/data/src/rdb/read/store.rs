//! Stores a decoded value through the ordinary methods of `Keyspace`, so that the change is logged and the value's memory is counted.

use super::value::{Decoded, DecodedStream};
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

/// Replaces the value and the expiry of a key. Fields that have expired are left out. If the value has an unsupported type, the key is
/// removed and nothing is stored.
pub fn store(keyspace: &mut Keyspace<'_>, key: Key<'_>, value: &Decoded<'_>, expiry: Option<WallTime>) {
    keyspace.remove(key);
    let now = keyspace.now;
    if expiry.is_some_and(|expiry| expiry <= now) {
        return;
    }
    let stored = match value {
        Decoded::String(bytes) => {
            return keyspace.set_string(key, Value::Bytes(bytes), expiry.map_or(Expiry::Never, Expiry::At));
        }
        Decoded::List(elements) => {
            keyspace.edit_list(key, |list| elements.iter().for_each(|element| list.push(End::Back, element)))
        }
        Decoded::Set(members) => keyspace.edit_set(key, |set| _ = set.insert_all(members.iter())),
        Decoded::SortedSet(members, scores) => keyspace.edit_sorted_set(key, |set| {
            let elements = members.iter().zip(scores).map(|(member, &score)| Element { score, member });
            if !set.try_fill(elements.clone()) {
                elements.for_each(|element| _ = set.insert(element));
            }
        }),
        Decoded::Hash(fields, expiries) => keyspace.edit_hash(key, |hash| {
            for (index, expiry) in expiries.iter().enumerate() {
                let expiry = expiry.map(|at_ms| at_ms.clamp(1, FIELD_EXPIRY_MAX_MS) as u64);
                if expiry.is_none_or(|at_ms| at_ms > now.millis()) {
                    hash.set(Field::new(fields.get(2 * index), fields.get(2 * index + 1), expiry));
                }
            }
        }),
        Decoded::Stream(decoded) => {
            let now_ms = keyspace.clock_ms;
            keyspace.edit_stream(key, |stream| {
                fill_stream(stream, decoded).expect("the stream was checked");
                fill_producers(stream, decoded, now_ms);
            })
        }
        Decoded::Unsupported(_) => return,
    };
    stored.expect("a missing key has no wrong type");
    if expiry.is_some() {
        keyspace.set_expiry(key, expiry);
    }
}

fn fill_stream(stream: &mut StreamEditor<'_, '_>, decoded: &DecodedStream) -> Option<()> {
    let mut words = Vec::new();
    for entry in &decoded.entries {
        let fields = entry.names.clone().zip(entry.first_value..);
        words.clear();
        words.extend(fields.flat_map(|(name, value)| [decoded.names.get(name), decoded.values.get(value)]));
        stream.add(entry.id, &words)?;
    }
    stream.set_counters(decoded.counters)?;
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
    if is_unused || !stream.may_track_producers() {
        return;
    }
    stream.set_window(*window);
    for (index, id) in message_ids.iter().enumerate().filter(|(_, id)| window.expiry_ms(id.ms) > now_ms) {
        stream
            .remember(Message { producer: messages.get(2 * index), name: messages.get(2 * index + 1) }, *id);
    }
    stream.set_totals(*totals);
}
