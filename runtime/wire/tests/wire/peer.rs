//! Tests of messages between cores, which are written into a batch and read in place.

use machine::message::{self, ALIGN, Batch, HEADER, Message as _, ParseError};
use rkyv::{Archive, Deserialize, Serialize};
use smallvec::SmallVec;

#[derive(Debug, PartialEq, Archive, Serialize, Deserialize)]
enum Probe {
    Nothing,
    Number(u64),
    Get { conn: u32, key: SmallVec<u8, 16> },
    Many(Vec<(String, Option<i128>)>),
}

fn corpus() -> Vec<Probe> {
    vec![
        Probe::Nothing,
        Probe::Number(7),
        Probe::Get { conn: 3, key: SmallVec::from(b"a key") },
        Probe::Many(vec![]),
        Probe::Many((0..100).map(|i| ("x".repeat(i), (i % 2 == 0).then_some(-(i as i128)))).collect()),
        Probe::Get { conn: 4, key: SmallVec::from(&[b'k'; 300]) },
    ]
}

fn deserialize_probe(archived: &ArchivedProbe) -> Probe {
    rkyv::deserialize::<Probe, rkyv::rancor::Failure>(archived)
        .expect("a validated archive should deserialize")
}

fn written() -> Batch {
    let mut batch = Batch::new();
    for (index, message) in corpus().iter().enumerate() {
        message.write(&mut batch, index % 2 == 1);
    }
    batch
}

#[test]
fn messages_round_trip_in_order() {
    let mut batch = written();
    for _ in 0..2 {
        let received: Vec<(Probe, bool)> = batch
            .heard::<Probe>()
            .map(|result| result.map(|(message, blob)| (deserialize_probe(message), blob)))
            .collect::<Result<_, _>>()
            .expect("a batch that was just written should parse");
        let expected: Vec<(Probe, bool)> =
            corpus().into_iter().enumerate().map(|(index, message)| (message, index % 2 == 1)).collect();
        assert_eq!(received, expected);
        assert_eq!((batch.count(), batch.is_empty(), batch.len() % ALIGN), (expected.len(), false, 0));
        // A cleared batch keeps its allocation and can be reused.
        let capacity = batch.capacity();
        batch.clear();
        assert_eq!((batch.count(), batch.len(), batch.capacity()), (0, 0, capacity));
        corpus().iter().enumerate().for_each(|(index, message)| message.write(&mut batch, index % 2 == 1));
    }
}

#[test]
fn all_archives_are_aligned() {
    let batch = written();
    for envelope in batch.envelopes() {
        assert_eq!(envelope.archive.as_ptr() as usize % ALIGN, 0);
    }
}

#[test]
fn carry_realigns_archives_from_a_link() {
    let batch = written();
    let mut carried = Batch::with_capacity(batch.len());
    for envelope in batch.envelopes() {
        // Put the archive at an odd address, as a stream might.
        let stream = [b"x", envelope.archive].concat();
        carried.carry(&stream[1..], envelope.blob);
    }
    assert_eq!(carried.bytes(), batch.bytes());
    assert!(carried.envelopes().eq(batch.envelopes()));
}

#[test]
fn misaligned_archive_is_an_error_and_does_not_panic() {
    let mut batch = Batch::new();
    Probe::Number(7).write(&mut batch, false);
    let envelope = batch.envelopes().next().expect("the batch is empty");
    let mut shifted = Batch::new();
    shifted.carry(&[&[0; 1], envelope.archive].concat(), false);
    let shifted = shifted.envelopes().next().expect("the batch is empty");
    assert_eq!(Probe::access(&shifted.archive[1..]).map(deserialize_probe), Err(ParseError::Archive));
}

#[test]
fn malformed_batches_are_rejected() {
    let batch = written();
    let whole: Vec<_> = message::envelopes(batch.bytes())
        .collect::<Result<_, _>>()
        .expect("a batch that was just written should parse");
    assert!(batch.envelopes().eq(whole.iter().copied()));
    for length in 0..batch.len() {
        let all: Vec<_> = message::envelopes(&batch.bytes()[..length]).collect();
        let good = all.iter().take_while(|envelope| envelope.is_ok()).count();
        assert!(all[good..].iter().all(|envelope| *envelope == Err(ParseError::Cut)), "cut at {length}");
        assert!(all.len() - good <= 1, "the iterator continued after an error");
        assert!(all.iter().flatten().eq(&whole[..good]), "cut at {length}");
    }
    let mut flagged = batch.bytes().to_vec();
    flagged[4] = 2;
    assert_eq!(message::envelopes(&flagged).next(), Some(Err(ParseError::Header)));
    let mut reserved = batch.bytes().to_vec();
    reserved[15] = 1;
    assert_eq!(message::envelopes(&reserved).next(), Some(Err(ParseError::Header)));
}

#[test]
fn damaged_archives_are_checked_before_they_are_read() {
    let batch = written();
    let mut refused = 0;
    for envelope in batch.envelopes() {
        for at in 0..envelope.archive.len() {
            for bit in [0x01, 0x80] {
                let mut damaged = envelope.archive.to_vec();
                damaged[at] ^= bit;
                let mut carried = Batch::new();
                carried.carry(&damaged, false);
                for result in carried.heard::<Probe>() {
                    match result {
                        // The damage produced a different but valid message, which must be fully readable.
                        Ok((message, _)) => drop(format!("{:?}", deserialize_probe(message))),
                        Err(fault) => {
                            assert_eq!(fault, ParseError::Archive);
                            refused += 1;
                        }
                    }
                }
            }
        }
    }
    assert!(refused > 100, "{refused} refused");
}

#[test]
fn u64_message_occupies_a_header_and_one_aligned_block() {
    let mut batch = Batch::new();
    42_u64.write(&mut batch, false);
    assert_eq!(batch.len(), HEADER + ALIGN);
    assert_eq!(batch.heard::<u64>().next().expect("the batch is empty"), Ok((&42_u64.into(), false)));
}
