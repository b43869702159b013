//! Writes a stream: its entries in blocks called nodes, its counters, and its consumer groups.
//!
//! The format is that of Redis 7.0, so that every later server reads it. That format lacks only the time of each consumer's last successful
//! read. A server that loads the stream uses the time of the last attempted read instead. Only a stream with idempotent producers gets
//! the format of Redis 8.6.

use crate::keyspace::export::Encodings;
use crate::rdb::format::ENTRY_SAME_FIELDS;
use crate::rdb::write::encoder::Encoder;
use crate::rdb::write::listpack::Listpack;
use crate::values::stream::{Entry, Group, Id, Producers, Stream, Word};
use core::iter::Peekable;

/// A node ends once it has `NODE_ENTRIES` entries or `NODE_BYTES` bytes. These are the default limits of Redis.
const NODE_ENTRIES: usize = 100;
const NODE_BYTES: usize = 4096;

pub(super) async fn write(stream: &Stream, encodings: Encodings, encoder: &mut Encoder<'_>) {
    // The format puts the number of nodes before the nodes. That number depends on the sizes of the entries, so it is counted in a first
    // pass.
    let mut node = Vec::new();
    let mut node_count = 0;
    let mut entries = stream.entries().iter().peekable();
    while let Some(bytes) = next_node(&mut entries, &mut node) {
        node_count += 1;
        encoder.account(bytes).await;
    }
    encoder.count(node_count);
    let mut entries = stream.entries().iter().peekable();
    while next_node(&mut entries, &mut node).is_some() {
        encoder.string(&raw_id(node[0].id)).await;
        encoder.string(&pack(&node, encodings)).await;
    }
    encoder.count(stream.len());
    let counters = stream.counters();
    let first_id = stream.entries().first().map_or(Id::MIN, |entry| entry.id);
    for id in [counters.last_id, first_id, counters.max_deleted_id] {
        write_id(id, encoder);
    }
    encoder.number(counters.entries_added);
    encoder.count(stream.group_count());
    for group in stream.groups() {
        write_group(group, stream.producers().is_some(), encoder).await;
    }
    if let Some(producers) = stream.producers() {
        write_producers(producers, encoder).await;
    }
}

async fn write_producers(producers: &Producers, encoder: &mut Encoder<'_>) {
    encoder.number(producers.window().duration_s.into());
    encoder.number(producers.window().size_max.into());
    encoder.count(producers.len());
    for producer in producers.iter() {
        encoder.string(&producer.name).await;
        encoder.count(producer.len());
        for (message, id) in producer.messages() {
            encoder.string(message.name).await;
            write_id(id, encoder);
        }
    }
    encoder.number(producers.totals.added);
    encoder.number(producers.totals.duplicates);
}

/// Replaces the contents of `node` with the next entries. Returns their approximate size, or `None` if no entries are left.
fn next_node<'a>(
    entries: &mut Peekable<impl Iterator<Item = Entry<'a>>>,
    node: &mut Vec<Entry<'a>>,
) -> Option<usize> {
    let size = |word| 2 + if let Word::Bytes(bytes) = word { bytes.len() } else { size_of::<i64>() };
    node.clear();
    let mut bytes = 0;
    while let Some(entry) = entries.next_if(|_| node.len() < NODE_ENTRIES && bytes < NODE_BYTES) {
        bytes += entry.fields().flatten().map(size).sum::<usize>();
        node.push(entry);
    }
    (!node.is_empty()).then_some(bytes)
}

/// Returns the listpack of a node. The listpack begins with the field names of the first entry. Entries that have the same field names
/// store only their values.
fn pack(node: &[Entry<'_>], encodings: Encodings) -> Vec<u8> {
    let first = node[0];
    let first_names: Vec<Word<'_>> = first.fields().map(|[name, _]| name).collect();
    let mut listpack = Listpack::new();
    listpack.has_old_lengths = encodings.has_old_listpacks;
    let add = |word, listpack: &mut Listpack| match word {
        Word::Bytes(bytes) => listpack.string(bytes),
        Word::Integer(number) => listpack.integer(number),
    };
    let deleted = 0;
    for count in [node.len(), deleted, first_names.len()] {
        listpack.integer(count as i64);
    }
    first_names.iter().for_each(|name| add(*name, &mut listpack));
    listpack.integer(0);
    for entry in node {
        let start = listpack.len();
        let has_same_names = entry.fields().map(|[name, _]| name).eq(first_names.iter().copied());
        listpack.integer(if has_same_names { ENTRY_SAME_FIELDS } else { 0 });
        listpack.integer(entry.id.ms.wrapping_sub(first.id.ms) as i64);
        listpack.integer(entry.id.seq.wrapping_sub(first.id.seq) as i64);
        if has_same_names {
            entry.fields().for_each(|[_, value]| add(value, &mut listpack));
        } else {
            listpack.integer(entry.fields().len() as i64);
            entry.fields().flatten().for_each(|word| add(word, &mut listpack));
        }
        // This count lets Redis read the entries backwards.
        listpack.integer((listpack.len() - start) as i64);
    }
    listpack.finish()
}

async fn write_group(group: &Group, has_active_times: bool, encoder: &mut Encoder<'_>) {
    encoder.string(&group.name).await;
    write_id(group.position.last_id, encoder);
    encoder.number(group.position.entries_read.unwrap_or(u64::MAX));
    encoder.count(group.pending_count());
    for delivery in group.pending_from(Id::MIN).map(|pending| pending.delivery) {
        encoder.raw(&raw_id(delivery.id));
        encoder.raw(&delivery.time_ms.to_le_bytes());
        encoder.number(delivery.count);
        encoder.account(size_of_val(&delivery)).await;
    }
    encoder.count(group.consumer_count());
    for consumer in group.consumers() {
        encoder.string(&consumer.name).await;
        encoder.raw(&consumer.activity.seen_ms.to_le_bytes());
        if has_active_times {
            encoder.raw(&consumer.activity.active_ms.unwrap_or(u64::MAX).to_le_bytes());
        }
        encoder.count(consumer.pending_count());
        for id in consumer.pending_ids(Id::MIN) {
            encoder.raw(&raw_id(id));
            encoder.account(size_of_val(&id)).await;
        }
    }
}

fn write_id(id: Id, encoder: &mut Encoder<'_>) {
    encoder.number(id.ms);
    encoder.number(id.seq);
}

fn raw_id(id: Id) -> [u8; 16] {
    (u128::from(id.ms) << 64 | u128::from(id.seq)).to_be_bytes()
}
