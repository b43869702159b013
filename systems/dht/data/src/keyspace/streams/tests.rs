//! Tests streams and their effects by comparing them with a simple model that is built from maps.

use super::*;
use crate::config::Durability;
use crate::keyspace::apply::apply;
use crate::keyspace::effect::streams::write_some;
use crate::keyspace::journal::Journal;
use crate::keyspace::store::Store;
use crate::keyspace::stores::Stores;
use crate::values::stream::{Entry, Producers, Threshold};
use core::fmt::NumBuffer;
use machine::{Rng, Seed, WallTime};
use state::Slot;
use std::collections::BTreeMap;

type Bytes = Vec<u8>;

#[derive(Clone, Debug, Default, PartialEq)]
struct Model {
    entries: BTreeMap<Id, Vec<Bytes>>,
    counters: Counters,
    groups: BTreeMap<Bytes, GroupModel>,
    window: MessageWindow,
    producers: BTreeMap<Bytes, Vec<(Bytes, Id)>>,
    totals: Totals,
}

#[derive(Clone, Debug, Default, PartialEq)]
struct GroupModel {
    position: Position,
    consumers: BTreeMap<Bytes, Activity>,
    pending: BTreeMap<Id, (Bytes, Delivery)>,
}

fn words(entry: Entry<'_>) -> Vec<Bytes> {
    entry.fields().flatten().map(|word| word.as_bytes(&mut NumBuffer::new()).to_vec()).collect()
}

fn model_of(stream: &Stream) -> Model {
    let mut groups = BTreeMap::new();
    for group in stream.groups() {
        let mut model = GroupModel { position: group.position, ..GroupModel::default() };
        for consumer in group.consumers() {
            model.consumers.insert(consumer.name.to_vec(), consumer.activity);
            for pending in group.pending_of(consumer, Id::MIN) {
                assert_eq!(pending.owner, consumer.name);
                model.pending.insert(pending.delivery.id, (pending.owner.to_vec(), pending.delivery));
            }
        }
        assert_eq!(model.pending.len(), group.pending_count());
        groups.insert(group.name.to_vec(), model);
    }
    let entries: BTreeMap<_, _> = stream.entries().iter().map(|entry| (entry.id, words(entry))).collect();
    assert_eq!(entries.len(), stream.len());
    let mut producers = BTreeMap::new();
    for producer in stream.producers().into_iter().flat_map(Producers::iter) {
        let messages = Vec::from_iter(producer.messages().map(|(message, id)| (message.name.to_vec(), id)));
        producers.insert(producer.name.to_vec(), messages);
    }
    assert_eq!(producers.values().flatten().count(), stream.producers().map_or(0, Producers::message_count));
    Model {
        entries,
        counters: stream.counters(),
        groups,
        window: stream.window(),
        producers,
        totals: stream.totals(),
    }
}

fn new_store() -> Stores {
    Store::whole(Seed::new(0)).into()
}

/// Applies effects to an empty store, and returns the stream.
fn replay(effects: &[u8]) -> Option<Model> {
    let mut stores = new_store();
    apply(effects, &mut stores)?;
    let mut journal = Journal::default();
    let mut keyspace = Keyspace::new(&mut stores, &mut journal, WallTime::from_millis(1));
    keyspace.stream(keyspace.key(b"key")).ok()?.map(model_of)
}

fn key_effect() -> Bytes {
    let mut effects = Vec::new();
    Effect::Key { database: 0, slot: Slot::of(b"key"), name: b"key" }.write(&mut effects);
    effects
}

fn recent_id(model: &Model, random: &mut Rng) -> Id {
    Id { ms: model.counters.last_id.ms.saturating_sub(random.below(150)), seq: random.below(3) }
}

fn change_entries(editor: &mut StreamEditor<'_, '_>, model: &mut Model, random: &mut Rng) {
    const WORDS: [&[u8]; 8] =
        [b"f", b"", b"-64", b"007", b"4611686018427387903", b"-4611686018427387904", &[1; 300], &[2; 5000]];
    let id = recent_id(model, random);
    match random.below(40) {
        0 => {
            let count = editor.stream().entries().excess(Threshold::MinId(id));
            editor.trim(count).expect("the entries exist");
            model.entries = model.entries.split_off(&id);
        }
        1..10 => {
            let existed = model.entries.remove(&id).is_some();
            assert_eq!(editor.delete(id).is_some(), existed);
            model.counters.max_deleted_id =
                model.counters.max_deleted_id.max(if existed { id } else { Id::MIN });
        }
        10 => {
            let counters = Counters { last_id: id, ..model.counters };
            let fits = model.entries.keys().all(|other| *other <= id);
            assert_eq!(editor.set_counters(counters).is_some(), fits);
            model.counters = if fits { counters } else { model.counters };
        }
        _ => {
            let Id { ms, seq } = model.counters.last_id;
            let id = if random.below(2) == 0 { Id { ms, seq: seq + 1 } } else { Id { ms: ms + 1, seq: 0 } };
            let choices = 1 + random.below(8);
            let words: Vec<_> =
                (0..2 + 2 * random.below(2)).map(|_| WORDS[random.below(choices) as usize]).collect();
            editor.add(id, &words).expect("the ID is new");
            model.entries.insert(id, words.iter().map(|word| word.to_vec()).collect());
            model.counters =
                Counters { last_id: id, entries_added: model.counters.entries_added + 1, ..model.counters };
        }
    }
}

fn change_group(editor: &mut StreamEditor<'_, '_>, model: &mut Model, random: &mut Rng) {
    let name = &[random.below(6) as u8][..];
    let consumer = &[random.below(6) as u8][..];
    let ids: Vec<Id> = (0..=random.below(200)).map(|_| recent_id(model, random)).collect();
    let number = random.below(3).checked_sub(1);
    let choice = random.below(30);
    if choice < 3 {
        let position = Position { last_id: ids[0], entries_read: number };
        editor.set_group(name, position);
        return model.groups.entry(name.to_vec()).or_default().position = position;
    }
    if choice == 3 || !model.groups.contains_key(name) {
        return assert_eq!(editor.remove_group(name).is_some(), model.groups.remove(name).is_some());
    }
    let group = model.groups.get_mut(name).expect("the group exists");
    match choice {
        ..12 => {
            let activity = Activity { seen_ms: random.next_u64(), active_ms: number };
            editor.set_consumer(name, consumer, activity).expect("the group exists");
            group.consumers.insert(consumer.to_vec(), activity);
        }
        12 => {
            assert_eq!(
                editor.remove_consumer(name, consumer).is_some(),
                group.consumers.remove(consumer).is_some()
            );
            group.pending.retain(|_, (owner, _)| owner != consumer);
        }
        13..18 => {
            let count = ids.iter().filter_map(|id| group.pending.remove(id)).count();
            assert_eq!(editor.acknowledge(name, &ids), Some(count));
        }
        _ => {
            let deliveries: Vec<_> =
                ids.iter().map(|&id| Delivery { id, time_ms: random.next_u64(), count: choice }).collect();
            let exists = group.consumers.contains_key(consumer);
            assert_eq!(editor.assign(name, consumer, &deliveries).is_some(), exists);
            group.pending.extend(
                deliveries
                    .iter()
                    .filter(|_| exists)
                    .map(|delivery| (delivery.id, (consumer.to_vec(), *delivery))),
            );
        }
    }
}

fn change_producers(editor: &mut StreamEditor<'_, '_>, model: &mut Model, random: &mut Rng) {
    let message = Message { producer: &[random.below(6) as u8], name: &[random.below(20) as u8] };
    let id = recent_id(model, random);
    match random.below(100) {
        0 => {
            model.window = MessageWindow { duration_s: 1, size_max: 1 + random.below(9) as u32 };
            model.producers.clear();
            editor.set_window(model.window);
        }
        1..6 => {
            editor.forget_expired(model.window.expiry_ms(id.ms), u64::MAX);
            model.producers.retain(|_, queue| {
                queue.drain(..queue.iter().take_while(|(_, entry)| entry.ms <= id.ms).count());
                !queue.is_empty()
            });
        }
        6..10 => {
            editor.count_duplicate();
            model.totals.duplicates += 1;
        }
        _ => {
            let queue = model.producers.entry(message.producer.to_vec()).or_default();
            let known = queue.extract_if(.., |(name, _)| name == message.name).next();
            assert_eq!(editor.stream().entry_of(message, 0), known.map(|(_, id)| id));
            editor.remember(message, id);
            queue.push((message.name.to_vec(), id));
            queue.drain(..queue.len().saturating_sub(model.window.size_max as usize));
            model.totals.added += 1;
        }
    }
}

#[track_caller]
fn check_range(stream: &Stream, model: &Model, one: Id, other: Id) {
    let (start, end) = (one.min(other), one.max(other));
    let expected = model.entries.range(start..=end).map(|(id, _)| *id);
    assert!(stream.entries().range(start, end).map(|entry| entry.id).eq(expected.clone()));
    assert!(stream.entries().range_back(start, end).map(|entry| entry.id).eq(expected.rev()));
    assert_eq!(stream.entries().get(one).map(words).as_ref(), model.entries.get(&one));
}

#[test]
fn a_stream_matches_a_model_and_so_do_its_copies_its_log_and_its_snapshot() {
    sim::for_seeds(4, |seed| {
        let mut random = Seed::new(seed).stream("changes");
        let mut stores = new_store();
        let mut journal = Journal::new(Durability::Sync);
        let mut keyspace = Keyspace::new(&mut stores, &mut journal, WallTime::from_millis(1));
        let key = keyspace.key(b"key");
        let mut model = Model::default();
        let mut copy = (Stream::default(), Model::default());
        for step in 0..2500 {
            let change = match random.below(5) {
                0 => change_group,
                1 => change_producers,
                _ => change_entries,
            };
            keyspace
                .edit_stream(key, |editor| change(editor, &mut model, &mut random))
                .expect("it is a stream");
            let Ok(Some(stream)) = keyspace.stream(key) else { continue };
            check_range(stream, &model, recent_id(&model, &mut random), recent_id(&model, &mut random));
            if step % 100 == 99 {
                assert_eq!(model_of(&copy.0), copy.1);
                copy = (stream.clone(), model.clone());
            }
        }
        let mut snapshot = key_effect();
        let mut cursor = 0;
        while !write_some(&mut copy.0, &mut cursor, snapshot.len() + 50, &mut snapshot) {}
        assert_eq!(replay(&snapshot).as_ref(), Some(&model));
        assert_eq!(replay(&journal.take_batch().1.buffers().concat()), Some(model));
    });
}

#[test]
fn a_damaged_effect_is_refused_or_applied_without_a_panic() {
    let mut stream = Stream::default();
    let id = Id { ms: 300, seq: 1 };
    stream.add(id, &[b"name", b"1"], 0);
    stream.set_group(b"g", Position::default());
    stream.edit_group(b"g", |group| {
        group.set_consumer(b"c", Activity::default());
        group.assign(b"c", &[Delivery { id, time_ms: 5, count: 1 }])
    });
    stream.producers_mut().remember(Message { producer: b"p", name: b"m" }, id);
    let mut effects = key_effect();
    let start = effects.len();
    assert!(write_some(&mut stream, &mut 0, usize::MAX, &mut effects));
    assert!(replay(&effects).is_some() && replay(&effects[..effects.len() - 1]).is_none());
    for index in start..effects.len() {
        for byte in [0, 1, 3, 33, 34, 37, 39, 41, 42, 43, 44, 45, 255] {
            let mut damaged = effects.clone();
            damaged[index] = byte;
            replay(&damaged);
        }
    }
}
