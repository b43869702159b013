//! Reads compressed keys back, however their input was divided. The end-to-end tests load all types into Redis and Valkey.

use super::*;
use crate::rdb::read::file::{RdbReader, RdbRecord};
use crate::rdb::write::encoder::write_number;
use crate::rdb::write::file::{FileWriter, STREAM_VERSION};
use machine::{Seed, WallTime};

fn string(bytes: &[u8]) -> Vec<u8> {
    let mut encoded = Vec::new();
    write_number(bytes.len() as u64, &mut encoded);
    [&encoded, bytes].concat()
}

fn collection(kind: u8, items: impl IntoIterator<Item = Vec<u8>>) -> Vec<u8> {
    let items = Vec::from_iter(items);
    let mut key = vec![kind, 1, b'k'];
    write_number(items.len() as u64, &mut key);
    [key, items.concat()].concat()
}

fn text(length: usize) -> Vec<u8> {
    (0..).flat_map(|number| format!("{{\"number\":{number}}}").into_bytes()).take(length).collect()
}

fn noise(length: usize) -> Vec<u8> {
    let mut bytes = vec![0; length];
    Seed::new(1).stream("noise").fill(&mut bytes);
    bytes
}

/// Returns a file with these parts.
fn file(parts: impl Iterator<Item = Compressed>) -> Vec<u8> {
    let mut framing = FileWriter::for_dump();
    let mut file = framing.begin(STREAM_VERSION, &[], WallTime::from_millis(1));
    for Compressed { patches, bytes } in parts {
        for patch in patches {
            framing.patch(&patch);
            let start = file.len() - patch.distance as usize;
            file[start..][..patch.bytes.len()].copy_from_slice(&patch.bytes);
        }
        file.extend([framing.add(0, &bytes), bytes].concat());
    }
    [file, framing.end()].concat()
}

fn read(mut file: &[u8]) -> Vec<String> {
    let mut reader = RdbReader::default();
    let mut keys = Vec::new();
    loop {
        let (record, length) = reader.next(file).expect("the file and its checksum are valid");
        file = &file[length..];
        match record {
            RdbRecord::Key(key) => keys.push(format!("{key:?}")),
            RdbRecord::End => return keys,
            _ => {}
        }
    }
}

/// Checks that two copies of the key survive, and that they shrink to at most `percent_max` of their size.
#[track_caller]
fn check(key: &[u8], percent_max: usize) {
    let keys = key.repeat(2);
    let expected = read(&file([Compressed { patches: Vec::new(), bytes: keys.clone() }].into_iter()));
    for (chunk_bytes, calm_chunks) in
        [(keys.len(), 1), (1 + keys.len() / 50, usize::MAX), (1 + keys.len() / 20, 7), (7, 0)]
    {
        let mut compressor = Compressor::default();
        let chunks = keys.chunks(chunk_bytes).enumerate();
        let file = file(chunks.map(|(index, chunk)| {
            let compressed = compressor.add(chunk, index >= calm_chunks);
            assert!(compressor.rest.len() < BLOCK_BYTES + 16);
            compressed
        }));
        assert!(read(&file) == expected, "chunks of {chunk_bytes} bytes");
    }
    let bytes = Compressor::default().add(key, false).bytes.len();
    assert!(bytes * 100 <= key.len() * percent_max, "{bytes} of {} bytes", key.len());
}

#[test]
fn strings_shrink_or_stay_as_they_are() {
    let key = |value: &[u8]| [&b"\xfc12345678\0\x01k"[..], &string(value)].concat();
    for length in [0, 20, 21, 1000, BLOCK_BYTES, BLOCK_BYTES + 1, 3 * BLOCK_BYTES] {
        check(&key(&text(length)), if length < 1000 { 100 } else { 50 });
        check(&key(&noise(length)), 100);
    }
    check(&key(&[text(BLOCK_BYTES), noise(BLOCK_BYTES)].concat()), 70);
    for number in ["0", "-128", "128", "-32769", "2147483647", "2147483648", "-0", "01", "+1"] {
        check(&key(number.as_bytes()), 110);
    }
}

#[test]
fn a_list_is_packed_into_nodes() {
    let list =
        |lengths: &[usize]| collection(value_type::LIST, lengths.iter().map(|length| string(&text(*length))));
    check(&list(&[30; 2000]), 10);
    check(&list(&[0, NODE_BYTES, 1, AMBIGUOUS_LENGTH, 2 * BLOCK_BYTES, 2 * BLOCK_BYTES, 3]), 40);
}

#[test]
fn small_collections_are_packed_into_blocks() {
    let fields = (0..100).map(|number| [string(&text(number % 50 + 1)), string(&text(60))].concat());
    check(&collection(value_type::HASH, fields.take(50)), 30);
    let scores =
        [f64::NEG_INFINITY, -1e300, -1.5, -0.0, 0.0, 5e-324, 0.1, 7.0, 9.3e18, 2f64.powi(63), f64::INFINITY];
    let members = (40..)
        .zip(scores)
        .map(|(length, score)| [string(&text(length)), score.to_le_bytes().to_vec()].concat());
    check(&collection(value_type::SORTED_SET, members), 50);
    for limit in [0x7f_i64, 0xfff, 0x7fff, 0x7f_ffff, 0x7fff_ffff, i64::MAX - 2] {
        for numbers in [[-limit - 1, limit], [-limit - 2, 0], [0, limit + 1]] {
            for kind in [value_type::SET, value_type::LIST] {
                check(&collection(kind, numbers.map(|number| string(number.to_string().as_bytes()))), 200);
            }
        }
    }
}

#[test]
fn a_hurried_compressor_only_copies() {
    let key = collection(value_type::LIST, [string(&text(1000)), string(&text(2 * BLOCK_BYTES))]);
    assert!(Compressor::default().add(&key, true).bytes == key);
}
