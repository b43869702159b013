use super::file::{RdbReader, RdbRecord};
use super::input::ReadError;
use super::value::{Decoded, Strings};
use core::assert_matches;

fn join(strings: &Strings) -> String {
    strings.iter().map(String::from_utf8_lossy).collect::<Vec<_>>().join(",")
}

fn show(value: &Decoded<'_>) -> String {
    match value {
        Decoded::String(bytes) => bytes.escape_ascii().to_string(),
        Decoded::List(strings) | Decoded::Set(strings) => join(strings),
        Decoded::SortedSet(members, scores) => format!("{} {scores:?}", join(members)),
        Decoded::Hash(fields, expiries) => format!("{} {expiries:?}", join(fields)),
        Decoded::Stream(stream) => {
            let ids: Vec<_> = stream.entries.iter().map(|entry| (entry.id.ms, entry.id.seq)).collect();
            let groups = stream
                .groups
                .iter()
                .map(|group| (group.position.entries_read, group.consumers[0].pending.len()));
            format!("{ids:?} {} {:?}", join(&stream.names), groups.collect::<Vec<_>>())
        }
        Decoded::Unsupported(description) => description.clone(),
    }
}

/// Returns a line for each key of a snapshot that has no checksum.
fn read(parts: &[&[u8]]) -> Result<Vec<String>, ReadError> {
    let file = [&parts.concat()[..], b"\xff\0\0\0\0\0\0\0\0"].concat();
    let mut rest = &file[..];
    let mut reader = RdbReader::default();
    let mut lines = Vec::new();
    loop {
        let (record, length) = reader.next(rest)?;
        rest = &rest[length..];
        match record {
            RdbRecord::Key(key) => {
                let expiry = key.expiry_ms.map_or(String::new(), |at_ms| format!(" @{at_ms}"));
                lines.push(format!("{} {}{expiry}", key.name.escape_ascii(), show(&key.value)));
            }
            RdbRecord::End => return Ok(lines),
            _ => {}
        }
    }
}

#[track_caller]
fn check(parts: &[&[u8]], expected: &[&str]) {
    assert_eq!(read(parts).expect("the snapshot is valid"), expected);
}

#[track_caller]
fn check_error(key: &[u8], expected: &str) {
    let result = read(&[b"REDIS0009", key]);
    assert_matches!(&result, Err(ReadError::Invalid(reason)) if reason.contains(expected));
}

#[test]
fn an_expiry_applies_to_the_next_key_across_other_opcodes() {
    let parts: &[&[u8]] = &[
        b"REDIS0013\xf7\x81modulenr\x02\x02\x01\x02\x00\xf4\x01\x02\x00",
        b"\xfc\x10\x27\0\0\0\0\0\0\xf9\x05\xf8\x05\xf3\x01meta\x05\x02xy\x00\x00\x01a\x011",
        b"\x00\x01b\x012\xfd\x0a\0\0\0\x00\x01c\x013",
    ];
    check(parts, &["a 1 @10000", "b 2", "c 3 @10000"]);
}

#[test]
fn strings_are_decoded_from_every_encoding() {
    for (encoded, expected) in [
        (&b"\x40\x03abc"[..], "abc"),
        (b"\x80\0\0\0\x03abc", "abc"),
        (b"\x81\0\0\0\0\0\0\0\x03abc", "abc"),
        (b"\xc0\xff", "-1"),
        (b"\xc1\x39\x30", "12345"),
        (b"\xc2\0\0\0\x80", "-2147483648"),
        (b"\xc3\x05\x0a\0a\xe0\0\0", "aaaaaaaaaa"),
    ] {
        check(&[b"REDIS0003\0", encoded, encoded], &[&format!("{expected} {expected}")]);
    }
}

/// The snapshots in the tests of `dht import` cover the types of current servers.
#[test]
fn types_that_current_servers_do_not_write_are_read() {
    let parts: &[&[u8]] = &[
        b"REDIS0012\x01\x06linked\x02\x01a\xc0\x07\x01\x05empty\x00",
        b"\x0a\x07ziplist\x10\x10\0\0\0\x0d\0\0\0\x02\0\0\x01a\x03\xf8\xff",
        b"\x09\x06zipmap\x07\x01\x01f\x01\0v\xff",
        b"\x16\x05table\x02\x09\x01f\x01v\x00\x01g\x01w",
        b"\x17\x06packed\x0f\x0f\0\0\0\x03\0\x81f\x02\x81v\x02\x09\x01\xff",
        b"\x03\x01z\x02\x01m\x031.5\x01n\xfe",
        b"\x07\x01m\x81\x45\xe2\x52\x38\xdf\x91\x2c\x03\x01\x05\x02\x06\x031234\x0412345678\x05\x03abc\x00",
    ];
    let expected = [
        "linked a,7",
        "ziplist a,7",
        "zipmap f,v [None]",
        "table f,v,g,w [Some(9), None]",
        "packed f,v [Some(9)]",
        "z m,n [1.5, inf]",
        "m values of the module type ReJSON-RL",
    ];
    check(parts, &expected);
}

#[test]
fn inconsistent_collections_are_refused() {
    check_error(b"\x02\x01k\x02\x011\xc0\x01", "same member twice");
    check_error(b"\x03\x01k\x02\x01m\x011\x01m\x012", "same member twice");
    check_error(b"\x03\x01k\x01\x01m\xfd", "not a number");
    check_error(b"\x05\x01k\x01\x01m\0\0\0\0\0\0\xf8\x7f", "not a number");
    check_error(b"\x11\x01k\x09\x09\0\0\0\x01\0\x05\x01\xff", "without a score");
    check_error(b"\x04\x01k\x02\x01f\x01v\x01f\x01w", "same field twice");
    check_error(b"\x10\x01k\x09\x09\0\0\0\x01\0\x05\x01\xff", "incomplete field");
    check_error(b"\x0b\x01k\x0a\x02\0\0\0\xff\xff\xff\xff\x01\0", "Intset is damaged");
}

#[test]
fn a_huge_count_or_length_is_not_allocated() {
    let huge = b"\x81\x7f\xff\xff\xff\xff\xff\xff\xff";
    for value_type in (0..=28).filter(|value_type| ![6, 8].contains(value_type)) {
        assert!(read(&[b"REDIS0012", &[value_type], b"\x01k", huge, huge]).is_err(), "type {value_type}");
    }
}

/// Returns a stream in the format of Redis 6, with one node whose base ID is 5-0. `numbers` are the elements of that node. `counters` has
/// the stream's length and the two parts of its last ID.
fn stream(numbers: &[u8], counters: [u8; 3], pending: &[u8], owned: &[u8]) -> Vec<u8> {
    let id = |ms: &u8| (u128::from(*ms) << 64).to_be_bytes();
    let size = 7 + 2 * numbers.len() as u8;
    let mut bytes =
        [&b"\x0f\x01s\x01\x10"[..], &id(&5), &[size, size, 0, 0, 0, numbers.len() as u8, 0]].concat();
    bytes.extend(numbers.iter().flat_map(|number| [*number, 1]));
    bytes.extend([&[0xff][..], &counters, b"\x01\x01g\x05\x00", &[pending.len() as u8]].concat());
    bytes.extend(pending.iter().flat_map(|ms| [&id(ms)[..], &[0; 8], &[1]].concat()));
    bytes.extend([&b"\x01\x01c"[..], &[0; 8], &[owned.len() as u8]].concat());
    bytes.extend(owned.iter().flat_map(id));
    bytes
}

#[test]
fn a_stream_must_keep_its_invariants() {
    // The node starts with the counts and the shared field 7. Then come an entry with that field, a deleted entry, and an entry with the
    // field 8.
    let node = [2, 1, 1, 7, 0, 2, 0, 0, 70, 4, 3, 1, 0, 71, 4, 0, 2, 0, 1, 8, 80, 6];
    check(&[b"REDIS0009", &stream(&node, [2, 7, 0], &[5], &[5])], &["s [(5, 0), (7, 0)] 7,8 [(Some(1), 1)]"]);
    for (index, number, expected) in
        [(0, 1, "damaged"), (1, 2, "damaged"), (9, 5, "damaged"), (16, 0, "do not ascend")]
    {
        let mut changed = node;
        changed[index] = number;
        check_error(&stream(&changed, [2, 7, 0], &[], &[]), expected);
    }
    check_error(&stream(&node, [3, 7, 0], &[], &[]), "does not match its entries");
    check_error(&stream(&node, [2, 6, 0], &[], &[]), "after its last ID");
    check_error(&stream(&node, [2, 7, 0], &[5, 5], &[5]), "same pending entry twice");
    check_error(&stream(&node, [2, 7, 0], &[5], &[5, 5]), "another consumer");
    check_error(&stream(&node, [2, 7, 0], &[5, 7], &[5]), "without a consumer");
}
