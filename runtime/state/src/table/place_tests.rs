//! Tests of places, type tags, objects and detached entries.

use super::tests::{START, at, audit, set, slot, table};
use super::*;
use core::any::Any;
use machine::Blob;
use machine::blob::BLOB_MIN;
use std::collections::BTreeMap;

/// An object with one allocation for each element.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct List(pub(super) Vec<Box<[u8]>>);

impl List {
    pub(super) fn content(elements: usize, len: usize) -> Content<'static> {
        Content::object(LIST, Box::new(Self(vec![vec![7; len].into(); elements])))
    }

    pub(super) fn of(object: &dyn Object) -> &Self {
        (object as &dyn Any).downcast_ref().unwrap()
    }

    pub(super) fn of_mut(object: &mut dyn Object) -> &mut Self {
        (object as &mut dyn Any).downcast_mut().unwrap()
    }
}

impl Object for List {
    fn bytes(&self) -> usize {
        self.0.len() * self.block_bytes()
    }

    fn duplicate(&self) -> Box<dyn Object> {
        Box::new(self.clone())
    }

    fn block_bytes(&self) -> usize {
        self.0.first().map_or(0, |element| element.len())
    }

    fn relocate(&mut self, from: u64, relocator: &mut Relocator) -> Option<u64> {
        for (index, element) in self.0.iter_mut().enumerate().skip(from as usize) {
            relocator.boxed(element);
            if relocator.is_exhausted() {
                return Some(index as u64 + 1);
            }
        }
        None
    }
}

const LIST: u8 = 9;
const DEADLINE: WallTime = WallTime::from_millis(START.millis() + 10);

pub(super) fn find(table: &Table, key: &[u8]) -> Option<Place> {
    table.place_of(table.aim(slot(1), key), key)
}

pub(super) fn put(table: &mut Table, key: &[u8], content: Content<'_>, expiry: Option<WallTime>) -> Place {
    table.put((table.aim(slot(1), key), key), find(table, key), content, expiry, START);
    find(table, key).unwrap()
}

/// Describes an entry by its type tag, its bytes, its number of elements (for an object only) and its expiry.
type Description = (u8, Vec<u8>, Option<usize>, Option<WallTime>);

fn describe(table: &Table, key: &[u8]) -> Description {
    let entry = table.entry_at(find(table, key).unwrap(), START);
    assert_eq!(entry.key, key);
    (entry.tag(), entry.as_bytes().to_vec(), entry.object().map(|list| List::of(list).0.len()), entry.expiry)
}

/// Every kind of value: in a record, in its own allocation, as a blob and as an object, each with several tags.
fn kinds() -> Vec<Description> {
    let bytes = [0, 5, 300, BLOB_MIN]
        .into_iter()
        .flat_map(|len| [0, 1, TAG_MAX].map(|tag| (tag, vec![tag; len], None)));
    let values = bytes.chain([(LIST, Vec::new(), Some(3))]);
    values
        .flat_map(|(tag, bytes, list)| {
            [None, Some(DEADLINE)].map(|expiry| (tag, bytes.clone(), list, expiry))
        })
        .collect()
}

fn store(table: &mut Table, key: &[u8], (tag, bytes, elements, expiry): &Description) -> Place {
    let content = match elements {
        Some(elements) => List::content(*elements, 100),
        None => Content::bytes(*tag, Value::Bytes(bytes)),
    };
    put(table, key, content, *expiry)
}

#[test]
fn any_kind_of_value_replaces_any_other() {
    let mut table = table(1);
    for old in kinds() {
        for new in kinds() {
            store(&mut table, b"key", &old);
            store(&mut table, b"key", &new);
            assert_eq!(describe(&table, b"key"), new);
        }
        audit(&table);
    }
    table.remove_at(find(&table, b"key").unwrap());
    assert_eq!((table.len(), table.bytes(), table.next_expiry()), (0, 0, None));
}

#[test]
fn tags_and_objects_survive_splits_merges_and_changes_of_expiry() {
    let mut table = table(1);
    let mut model: BTreeMap<_, _> =
        (0..1_000u32).map(u32::to_le_bytes).zip(kinds().into_iter().cycle()).collect();
    for (key, kind) in &mut model {
        let place = store(&mut table, key, kind);
        kind.3 = kind.3.xor(Some(DEADLINE));
        table.set_expiry(place, kind.3);
    }
    audit(&table);
    while let Some((key, kind)) = model.pop_first() {
        assert_eq!(describe(&table, &key), kind);
        let object = table.remove_at(find(&table, &key).unwrap());
        assert_eq!(object.map(|list| List::of(&*list).0.len()), kind.2);
    }
    audit(&table);
}

#[test]
fn set_stores_the_tag_zero() {
    let mut table = table(1);
    put(&mut table, b"key", Content::bytes(4, Value::Bytes(b"same")), None);
    set(&mut table, slot(1), b"key", b"size", Expiry::Never);
    assert_eq!(describe(&table, b"key"), (0, b"size".to_vec(), None, None));
}

#[test]
#[should_panic = "five bits"]
fn a_tag_above_the_maximum_is_refused() {
    let _ = Content::bytes(TAG_MAX + 1, Value::Bytes(b""));
}

#[test]
fn an_expired_entry_keeps_its_place_but_cannot_be_touched() {
    let mut table = table(1);
    let deadline = at(START.millis() + 9_000);
    let place = put(&mut table, b"key", Content::bytes(0, Value::Bytes(b"v")), Some(deadline));
    assert!(table.touch(place, at(START.millis() + 5_000)));
    assert!(!table.touch(place, deadline));
    assert_eq!(find(&table, b"key"), Some(place));
    assert_eq!(table.entry_at(place, deadline).idle_seconds(deadline), 4);
}

#[test]
fn only_unshared_bytes_can_be_changed_in_place() {
    let mut table = table(1);
    for kind in kinds() {
        let place = store(&mut table, b"key", &kind);
        let is_plain = kind.2.is_none() && kind.1.len() < BLOB_MIN;
        assert_eq!(table.bytes_mut(place).map(|bytes| bytes.fill(b'x')).is_some(), is_plain);
        let expected = if is_plain { vec![b'x'; kind.1.len()] } else { kind.1 };
        assert_eq!(describe(&table, b"key").1, expected);
        assert_eq!(table.edit_object(place, |_| ()).is_some(), kind.2.is_some());
    }
}

#[test]
fn editing_an_object_updates_the_memory_accounting() {
    let mut table = table(1);
    let place = put(&mut table, b"list", List::content(10, 1_000), None);
    let before = table.bytes();
    assert!(before > 10_000 && table.entry_at(place, START).cost() > 10_000);
    table.edit_object(place, |list| List::of_mut(list).0.push(vec![0; 1_000].into()));
    assert_eq!((table.bytes(), table.slot_bytes(slot(1))), (before + 1_000, before + 1_000));
    table.edit_object(place, |list| List::of_mut(list).0.clear());
    assert_eq!(table.bytes(), before - 10_000);
    audit(&table);
}

#[test]
fn a_detached_or_duplicated_entry_is_attached_unchanged() {
    let later = at(START.millis() + 60_000);
    for kind in kinds() {
        let mut source = table(1);
        let mut target = table(2);
        let place = store(&mut source, b"key", &kind);
        target.attach(target.aim(slot(1), b"copy"), b"copy", source.duplicate(place));
        target.attach(target.aim(slot(1), b"moved"), b"moved", source.detach(place));
        assert_eq!((source.len(), source.bytes()), (0, 0));
        for key in [&b"copy"[..], b"moved"] {
            assert_eq!(describe(&target, key), kind);
            assert_eq!(target.entry_at(find(&target, key).unwrap(), later).idle_seconds(later), 60);
        }
        audit(&source);
        audit(&target);
    }
}

#[test]
fn detaching_copies_neither_a_blob_nor_an_object() {
    let address = |table: &Table, place| {
        let entry = table.entry_at(place, START);
        entry.object().map_or(entry.as_bytes().as_ptr(), |list| List::of(list).0[0].as_ptr())
    };
    for content in [Content::bytes(0, Blob::from(vec![1; BLOB_MIN]).into()), List::content(1, 10)] {
        let mut table = table(1);
        let place = put(&mut table, b"old", content, None);
        let before = address(&table, place);
        let entry = table.detach(place);
        table.attach(table.aim(slot(1), b"new"), b"new", entry);
        assert_eq!(address(&table, find(&table, b"new").unwrap()), before);
    }
}

#[test]
fn take_expired_reports_each_key_once_with_its_object() {
    let mut table = table(1);
    let mut expected = BTreeMap::new();
    for (number, kind) in (0..300u32).zip(kinds().iter().cycle()) {
        store(&mut table, &number.to_le_bytes(), kind);
        expected.extend(kind.3.map(|_| (number.to_le_bytes().to_vec(), kind.2)));
    }
    assert_eq!(table.take_expired(START, 64, |_, _, _| panic!("nothing is due")).removed, 0);
    let mut gone = BTreeMap::new();
    let mut collect = |_, key: &[u8], object: Option<Box<dyn Object>>| {
        assert!(gone.insert(key.to_vec(), object.map(|list| List::of(&*list).0.len())).is_none());
    };
    while table.take_expired(DEADLINE, 64, &mut collect).more {}
    assert_eq!(gone, expected);
    assert_eq!((table.len(), table.expired()), (150, 150));
    audit(&table);
}

#[test]
fn records_keep_their_values_when_they_get_deadlines() {
    let mut table = table(1);
    let (now, later) = (WallTime::from_millis(1), WallTime::from_millis(9));
    let keys = || {
        (0..3000_usize).map(|number| (number.to_string().into_bytes(), vec![number as u8; 100 + number % 60]))
    };
    for (key, value) in keys() {
        table.set(Slot::of(&key), &key, Value::Bytes(&value), Expiry::Never, now);
    }
    let bytes = table.bytes();
    keys().for_each(|(key, _)| assert!(table.expire_at(Slot::of(&key), &key, Some(later), now)));
    for (key, value) in keys() {
        let entry = table.peek(Slot::of(&key), &key, now).unwrap();
        assert_eq!((entry.as_bytes(), entry.expiry), (&value[..], Some(later)));
    }
    audit(&table);
    assert!(table.bytes() < bytes + 12 * table.len(), "{bytes} bytes grew to {}", table.bytes());
}
