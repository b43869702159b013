//! Converts a value into the requests that rebuild it, as a rewrite of Redis's append-only file does.

use dht_data::keyspace::effect::translation::{REQUEST_BYTES, REQUEST_WORDS, StreamRequests, score_text};
use dht_data::values::ValueRef;
use dht_data::values::stream::{Id, Stream, Word};
use machine::WallTime;
use std::borrow::Cow;

/// Receives the words of a request, and returns whether to go on.
pub(crate) type Visit<'a> = dyn FnMut(&[&[u8]]) -> bool + 'a;

/// Generates the requests that set `key` to `value`, and calls `visit` with each of them. The first request is always a SET or a DEL, and
/// these two commands never appear later. If a collection has an expiry, the last request sets it. Returns false as soon as `visit` returns
/// false.
pub(crate) fn rebuild(
    key: &[u8],
    value: ValueRef<'_>,
    expiry: Option<WallTime>,
    visit: &mut Visit<'_>,
) -> bool {
    let expiry = expiry.map(|expiry| expiry.millis().to_string());
    let is_written = match (value, &expiry) {
        (ValueRef::String(value), None) => return visit(&[b"SET", key, value.as_bytes()]),
        (ValueRef::String(value), Some(at)) => {
            return visit(&[b"SET", key, value.as_bytes(), b"PXAT", at.as_bytes()]);
        }
        _ if !visit(&[b"DEL", key]) => false,
        (ValueRef::List(list), _) => {
            add_elements(b"RPUSH", key, list.iter().map(|element| [element.into()]), visit)
        }
        (ValueRef::Set(set), _) => {
            add_elements(b"SADD", key, set.iter().map(|element| [element.into()]), visit)
        }
        (ValueRef::SortedSet(set), _) => {
            let pairs = set.iter().map(|element| [score_text(element.score).into(), element.member.into()]);
            add_elements(b"ZADD", key, pairs, visit)
        }
        (ValueRef::Hash(hash), _) => {
            let mut expiring =
                hash.iter().filter_map(|field| Some((field.expiry?.to_string(), field.name.to_vec())));
            add_elements(
                b"HSET",
                key,
                hash.iter().map(|field| [field.name.into(), field.value.into()]),
                visit,
            ) && expiring
                .all(|(at, name)| visit(&[b"HPEXPIREAT", key, at.as_bytes(), b"FIELDS", b"1", &name]))
        }
        (ValueRef::Stream(stream), _) => add_stream(key, stream, visit),
    };
    is_written && expiry.is_none_or(|at| visit(&[b"PEXPIREAT", key, at.as_bytes()]))
}

fn add_elements<'a, const N: usize>(
    command: &'a [u8],
    key: &'a [u8],
    elements: impl Iterator<Item = [Cow<'a, [u8]>; N]>,
    visit: &mut Visit<'_>,
) -> bool {
    let mut words = vec![command.into(), key.into()];
    let mut bytes = 0;
    for element in elements {
        bytes += element.iter().map(|word| word.len()).sum::<usize>();
        words.extend(element);
        if words.len() >= REQUEST_WORDS || bytes >= REQUEST_BYTES {
            if !visit(&borrowed(&words)) {
                return false;
            }
            words.truncate(2);
            bytes = 0;
        }
    }
    words.len() == 2 || visit(&borrowed(&words))
}

fn add_stream(key: &[u8], stream: &Stream, visit: &mut Visit<'_>) -> bool {
    let pair = |id: Id| (id.ms, id.seq);
    let counters = stream.counters();
    let mut requests = StreamRequests::new(
        key,
        pair(counters.last_id),
        pair(counters.max_deleted_id),
        counters.entries_added,
    );
    requests.set_window(stream.window());
    for group in stream.groups() {
        let consumers = group.consumers().map(|consumer| consumer.name.to_vec()).collect();
        let index = requests.add_group(
            &group.name,
            pair(group.position.last_id),
            group.position.entries_read,
            consumers,
        );
        for pending in group.pending_from(Id::MIN) {
            let delivery = pending.delivery;
            requests.add_pending(index, pair(delivery.id), &pending.owner, delivery.time_ms, delivery.count);
        }
    }
    let has_entries = stream.entries().iter().all(|entry| {
        let fields = entry.fields().flatten().map(|word| match word {
            Word::Bytes(bytes) => bytes.into(),
            Word::Integer(number) => number.to_string().into_bytes().into(),
        });
        requests.write_entry(pair(entry.id), &borrowed(&fields.collect::<Vec<_>>()), visit)
    });
    // No command can recreate a message whose entry was deleted.
    let producers = stream.producers().into_iter().flat_map(|producers| producers.iter());
    let mut messages = producers
        .flat_map(|producer| producer.messages())
        .filter(|(_, id)| stream.entries().get(*id).is_some());
    has_entries
        && requests.finish(visit)
        && messages.all(|(message, id)| {
            visit(&[b"XIDMPRECORD", key, message.producer, message.name, id.to_string().as_bytes()])
        })
}

fn borrowed<'a>(words: &'a [Cow<'_, [u8]>]) -> Vec<&'a [u8]> {
    words.iter().map(AsRef::as_ref).collect()
}
