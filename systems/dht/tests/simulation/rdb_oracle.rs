//! Checks the RDB reader, and the packed encodings in which dht stores the values that it has read.
//!
//! The first byte of the input selects an RDB version, and the next seven bytes select commands. The remaining bytes are parsed both as the
//! contents of an RDB file and, with the version and a checksum appended, as a payload for RESTORE. If RESTORE accepts the payload, the
//! selected commands modify the value. The modified value is then dumped and restored, and must be unchanged by that round trip. Reading
//! the payload in the smallest pieces must give the same value as RESTORE.

use dht::import::{Loaded, Loader, RdbReader, RdbRecord, ReadError};
use dht::rdb::crc64;
use machine::WallTime;

/// The commands that modify the restored value, separated by semicolons. A command that does not match the value's type fails and
/// changes nothing. `$` stands for a part of the input.
const CHANGES: &str = "APPEND k $;SETBIT k 77 1;PFADD k $;PFCOUNT k;RPUSH k $;LPOP k;LINSERT k BEFORE a $;LSET k -1 $;LREM k 0 a;\
    HSET k $ $;HDEL k a;HPEXPIREAT k 33333333333333 FIELDS 1 a;HINCRBY k a 1;SADD k $;SADD k -70000;SPOP k;SREM k a 1;\
    ZADD k 1.5 $;ZINCRBY k -1 a;ZPOPMIN k;ZREMRANGEBYRANK k 1 2;XADD k * $ $;XTRIM k MAXLEN 1;XDEL k 2-0;XACK k group 1-0;\
    XREADGROUP GROUP group $ STREAMS k >;XAUTOCLAIM k group a 0 0;XGROUP DELCONSUMER k group consumer;XINFO STREAM k FULL";

fn read_as_file(body: &[u8]) {
    let mut reader = RdbReader::default();
    reader.next(b"REDIS0012").expect("the header is valid");
    let mut rest = body;
    while let Ok((record, length)) = reader.next(rest)
        && !matches!(record, RdbRecord::End)
    {
        rest = &rest[length..];
    }
}

/// Removes the key, and returns its DUMP payload and the sorted arguments of the commands that would recreate its value.
fn take(loader: &mut Loader) -> Option<(Vec<u8>, Vec<Vec<u8>>)> {
    let mut taken = None;
    let Ok(()) = loader.take(b"k", |loaded| {
        if let Loaded::Key(key) = loaded {
            let mut words = Vec::new();
            key.each_request(|request| {
                words.extend(request[2.min(request.len())..].iter().map(|word| word.to_vec()));
                true
            });
            words.sort();
            taken = Some((key.payload(), words));
        }
        Ok::<_, !>(())
    });
    taken
}

/// Stores a payload as a key of a file. The reader gets no more input than it asks for. Returns whether the payload is one valid value.
fn store_in_pieces(loader: &mut Loader, version: u16, body: &[u8], piece_bytes: usize) -> bool {
    let mut reader = RdbReader::default();
    reader.next(format!("REDIS{version:04}").as_bytes()).expect("the header is valid");
    let file = [&body[..1], b"\x01k", &body[1..]].concat();
    let mut window = 0..0_usize;
    while let Some(bytes) = file.get(window.clone()) {
        match reader.next_within(bytes, piece_bytes) {
            Ok((RdbRecord::Key(key), piece, length)) if loader.insert_piece(&key, piece).is_ok() => {
                window.start += length;
                if piece.is_last {
                    return window.start == file.len();
                }
            }
            Err(ReadError::Truncated(missing)) => window.end = window.end.saturating_add(missing as usize),
            _ => break,
        }
    }
    false
}

fn check_pieces(loader: &mut Loader, version: u16, body: &[u8], payload: &[u8]) {
    drop(loader.execute(&[b"RESTORE", b"k", b"0", payload]));
    let whole = take(loader).map(|(_, words)| words);
    for piece_bytes in [1, 40] {
        let is_valid = store_in_pieces(loader, version, body, piece_bytes);
        assert_eq!(take(loader).filter(|_| is_valid).map(|(_, words)| words), whole);
    }
}

fn check_restore(loader: &mut Loader, choices: &[u8; 8], body: &[u8]) {
    let version: u16 = if choices[0] % 8 == 1 { 80 } else { 13 };
    let mut payload = [body, &version.to_le_bytes()].concat();
    payload.extend(crc64(0, &payload).to_le_bytes());
    // Higher bytes are opcodes, which a file has before the key's name.
    if let [0..0xf0, ..] = body {
        check_pieces(loader, version, body, &payload);
    }
    if loader.execute(&[b"RESTORE", b"k", b"0", &payload]).is_err() {
        return assert!(!loader.contains(b"k"), "a refused payload changes nothing");
    }
    let changes: Vec<&str> = CHANGES.split(';').collect();
    for choice in choices[1..].iter().map(|choice| usize::from(*choice)) {
        let part = &body[..body.len().min(choice)];
        let words = changes[choice % changes.len()]
            .split(' ')
            .map(|word| if word == "$" { part } else { word.as_bytes() });
        drop(loader.execute(&words.collect::<Vec<_>>()));
    }
    let Some((dumped, words)) = take(loader) else { return };
    loader.execute(&[b"RESTORE", b"k", b"0", &dumped]).expect("RESTORE accepts the result of DUMP");
    assert_eq!(take(loader).map(|(_, words)| words), Some(words));
}

thread_local! {
    /// The loader is reused, because creating one for each input would dominate the run time. It holds no keys between inputs.
    static LOADER: std::cell::RefCell<Loader> = Loader::new(WallTime::from_millis(1 << 41)).into();
}

/// Checks one input of the fuzz target `rdb`.
pub(crate) fn check(bytes: &[u8]) {
    if let Some((choices, body)) = bytes.split_first_chunk() {
        read_as_file(body);
        LOADER.with_borrow_mut(|loader| check_restore(loader, choices, body));
    }
}
