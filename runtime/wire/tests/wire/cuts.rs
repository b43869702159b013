//! Tests that fragmenting the input never causes an error or changes the result, and that no input causes a panic.

use crate::corpus::{KINDS, Kind, Random};
use crate::corpus_files::files;
use crate::pieces::{check_cut, check_cuts, drive};
use wire::{Outcome, resp};

/// Invalid inputs, each with the corpus directory of its reader.
const REFUSED: [(&str, &[u8]); 25] = [
    ("request", b"*2\r\n$3\r\nGET\r\nx"),
    ("request", b"*2\r\n$3\r\nGET\r\n$x\r\n"),
    ("request", b"*2\r\n$3\r\nGET\r\n$-1\r\n"),
    ("request", b"*x\r\n"),
    ("request", b"*+1\r\n"),
    ("request", b"*1\r\n$05\r\n"),
    ("request", b"*1048577\r\n"),
    ("request", b"get \"x\r\n"),
    ("request", b"ping\r\nget 'x'y\r\n"),
    ("reply", b"?\r\n"),
    ("reply", b":1x\r\n"),
    ("reply", b":1\rx"),
    ("reply", b"$1\r\naxx"),
    ("reply", b"#x\r\n"),
    ("reply", b",x\r\n"),
    ("reply", b"(\r\n"),
    ("reply", b"=3\r\ntxt\r\n"),
    ("reply", b"*2\r\n:1\r\n*-2\r\n"),
    ("reply", b"*?\r\n"),
    ("frame", b"\x00\x00\x10\x01p"),
    ("hello", b"RWLX"),
    ("hello", b"RWLK\x00\x03\x00\x00\x00\x00\x03dht\x01"),
    ("keyed_hello", b"RWLK\x00\x03\x00\x00\x00\x00\x03dht\x00"),
    ("keyed_hello", b"RWLK\x00\x03\x00\x00\x00\x00\x03dht\x02"),
    ("link", b"\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x02\x00\x00\x00\x00\x00"),
];

#[test]
fn every_prefix_of_a_message_is_partial() {
    for Kind { folder, open } in KINDS {
        for (name, bytes) in files(folder) {
            let whole = drive(&mut open(), &bytes, &[], false);
            assert_eq!((&whole.fault, whole.rest), (&None, 0), "{name} should parse completely");
            for length in 0..bytes.len() {
                let prefix = drive(&mut open(), &bytes[..length], &[], false);
                assert_eq!(prefix.fault, None, "{name} cut at {length}");
                assert_eq!(
                    prefix.messages,
                    whole.messages[..prefix.messages.len()],
                    "{name} cut at {length}"
                );
                assert!(
                    prefix.messages.len() < whole.messages.len(),
                    "{name} should be incomplete at {length}"
                );
            }
        }
    }
}

#[test]
fn splitting_input_does_not_change_the_messages() {
    for Kind { folder, open } in KINDS {
        for (name, bytes) in files(folder) {
            check_cuts(&name, bytes.len(), |ends, patient| drive(&mut open(), &bytes, ends, patient));
        }
    }
}

#[test]
fn splitting_input_does_not_change_the_error() {
    for (folder, bytes) in REFUSED {
        let kind = KINDS.iter().find(|kind| kind.folder == folder).expect("unknown reader kind");
        let name = bytes.escape_ascii().to_string();
        let read = |ends: &[usize], patient| drive(&mut (kind.open)(), bytes, ends, patient);
        assert!(check_cuts(&name, bytes.len(), read).fault.is_some(), "{name} should have been refused");
    }
}

#[test]
fn random_input_never_panics_and_parses_the_same_when_split() {
    const INPUTS: usize = 100_000;
    /// The bytes that have a meaning in the protocols. Most mutations use them, because uniformly random input would
    /// nearly always be rejected at its first byte.
    const SIGNIFICANT: &[u8] = b"*$:+-_#,(!=~%>|\r\n\r\n\r\n0123456789 \"'\\xGETRWLK\0\0\0";
    let mut random = Random::new(0x5eed);
    let corpus: Vec<Vec<Vec<u8>>> =
        KINDS.iter().map(|kind| files(kind.folder).into_iter().map(|(_, bytes)| bytes).collect()).collect();
    let (mut messages, mut faults) = (0, 0);
    for input in 0..INPUTS {
        let (kind, seeds) = (&KINDS[input % KINDS.len()], &corpus[input % KINDS.len()]);
        let mut bytes = match random.below(3) {
            0 => Vec::new(),
            _ => seeds[random.below(seeds.len())].clone(),
        };
        for _ in 0..random.below(12) {
            let byte = match random.below(4) {
                0 => random.below(256) as u8,
                _ => random.pick(SIGNIFICANT),
            };
            let at = random.below(bytes.len() + 1);
            match bytes.get_mut(at) {
                Some(existing) if random.below(2) == 0 => *existing = byte,
                _ => bytes.insert(at, byte),
            }
        }
        let whole = check_cut(kind.open, &bytes);
        messages += whole.messages.len();
        faults += usize::from(whole.fault.is_some());
    }
    assert!(messages > INPUTS / 10 && faults > INPUTS / 10, "{messages} messages, {faults} faults");
}

#[test]
fn a_reader_does_not_panic_if_earlier_input_changes() {
    // After `Partial`, a caller must pass the same bytes again. This test deliberately passes different bytes. The
    // results are meaningless, but the readers must stay within bounds.
    let mut random = Random::new(7);
    let seeds = ["request", "reply"].map(files);
    let mut messages = 0;
    for _ in 0..10_000 {
        let mut requests = resp::Reader::new(resp::Limits::default());
        let mut replies = resp::Replies::new(resp::ReplyLimits::default());
        for _ in 0..4 {
            let bytes = &seeds[0][random.below(seeds[0].len())].1;
            if let Outcome::Done { value, .. } = requests.next(&bytes[..random.below(bytes.len() + 1)]) {
                messages += value.arguments(0).filter(|argument| !argument.is_empty()).count();
            }
            let bytes = &seeds[1][random.below(seeds[1].len())].1;
            if let Outcome::Done { value: resp::Reply::Array(many), .. } =
                replies.next(&bytes[..random.below(bytes.len() + 1)])
            {
                messages += many.iter().count();
            }
        }
    }
    assert!(messages > 1_000, "{messages} messages");
}
