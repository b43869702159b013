//! Tests tables with several pages. The tests of hashes and sets compare smaller tables with a model.

use super::*;
use machine::Seed;
use std::collections::BTreeSet;

/// The length of a large field value, in bytes. Only a few fields with such values fit into a segment. A few thousand fields therefore need
/// so many segments that the table's directory, which lists the segments, has several pages.
const WIDE: usize = 240;

fn filled(count: u32, value_length: usize) -> FieldTable {
    let mut table = FieldTable::new(7);
    for number in 0..count {
        let expiry = (value_length > 0).then_some(u64::from(number));
        assert!(table.set(Field::new(&number.to_le_bytes(), &vec![1; value_length], expiry)));
    }
    table
}

fn names(table: &FieldTable) -> BTreeSet<Vec<u8>> {
    table.iter().map(|field| field.name.to_vec()).collect()
}

#[test]
fn a_short_field_costs_few_bytes_beside_its_data() {
    let table = filled(50_000, 0);
    assert!(table.bytes() < table.len() * (size_of::<u32>() + 6), "{} bytes", table.bytes());
}

#[test]
fn names_of_equal_length_save_a_byte_each_until_other_fields_are_added() {
    let mut table = filled(5_000, 0);
    let (uniform, copy) = (table.bytes(), table.clone());
    assert!(uniform < table.len() * (size_of::<u32>() + 5), "{uniform} bytes");
    let others: Vec<_> = (0..1_000_u16).map(u16::to_le_bytes).collect();
    let added = others.iter().map(|name| Field::new(name, b"", None)).chain([Field::new(b"", b"", None)]);
    added.clone().for_each(|field| assert!(table.set(field)));
    assert!(copy.iter().chain(added).all(|field| table.get(field.name) == Some(field)));
    assert_eq!((table.iter().count(), names(&copy).len()), (6_001, 5_000));
}

#[test]
fn removing_fields_during_a_scan_misses_none_and_returns_the_memory() {
    let mut table = filled(12_000, WIDE);
    let copy = table.clone();
    assert!(table.root.len() > 4);
    let mut cursor = 0;
    loop {
        let mut found = Vec::new();
        cursor = table.scan(cursor, 10, |field| found.push(field.name.to_vec()));
        assert!(found.len() <= 11 && found.iter().all(|name| table.remove(name)));
        if cursor == 0 {
            break;
        }
    }
    assert_eq!((table.len(), table.bytes()), (0, FieldTable::new(0).bytes()));
    assert_eq!(names(&copy).len(), 12_000);
}

#[test]
fn fields_of_all_pages_expire_at_their_time() {
    let mut table = filled(12_000, WIDE);
    for now_ms in (0..12_000).step_by(997).chain([11_999]) {
        table.remove_expired(now_ms, usize::MAX, |_| {});
        assert_eq!(table.len() as u64, 11_999 - now_ms);
        assert_eq!(table.next_expiry(), (now_ms < 11_999).then_some(now_ms + 1));
    }
    assert_eq!(table.bytes(), FieldTable::new(0).bytes());
}

#[test]
fn a_copy_is_drained_and_freed_in_steps() {
    let mut table = filled(12_000, WIDE);
    let mut copy = table.clone();
    let mut found = Vec::new();
    let mut cursor = 0;
    let mut visit = |field: Field<'_>| {
        found.push(field.name.to_vec());
        found.len() % 7 != 0
    };
    while !copy.drain_some(&mut cursor, &mut visit) {}
    found.sort();
    assert!(found.iter().eq(&names(&table)));
    let bytes = table.bytes();
    let steps = 1 + core::iter::from_fn(|| table.free_some().then_some(())).count();
    assert!(
        (bytes / (2 * FREE_BYTES)..=bytes / (FREE_BYTES / 4)).contains(&steps) && steps > 1,
        "{steps} steps for {bytes} bytes"
    );
}

#[test]
fn every_field_is_drawn_about_equally_often() {
    let table = filled(3_000, WIDE);
    assert!(table.root.len() > 1);
    let mut random = Seed::new(1).stream("draws");
    let mut counts = vec![0; table.len()];
    (0..100 * table.len()).for_each(|_| counts[table.random(&mut random).expiry.unwrap() as usize] += 1);
    assert!(counts.iter().all(|count| (55..150).contains(count)));
}
