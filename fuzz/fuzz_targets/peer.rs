//! Fuzzes the parsers for input from other nodes: the `Hello` that opens a link, the messages on the link, their envelopes, and the rkyv
//! archives inside the envelopes.
#![no_main]

use libfuzzer_sys::fuzz_target;
use machine::message::{self, Batch, Message};
use rkyv::{Archive, Deserialize, Serialize};
use wire::{Outcome, link};

/// A message type that covers numbers, text, bytes, lists, options and nested lists.
#[derive(Debug, Archive, Serialize, Deserialize)]
enum Probe {
    Nothing,
    Number(u64),
    Get { conn: u32, key: Vec<u8> },
    Many(Vec<(String, Option<i128>)>),
    Lists(Vec<Vec<u16>>),
}

/// If the archive passes validation, deserializes it and checks that the message can be written and validated again.
fn read(archive: &[u8], blob: bool) {
    let mut batch = Batch::new();
    batch.carry(archive, blob);
    for (probe, received_blob) in batch.heard::<Probe>().flatten() {
        assert_eq!(blob, received_blob);
        let probe: Probe = rkyv::deserialize::<Probe, rkyv::rancor::Failure>(probe)
            .expect("a validated archive should deserialize");
        let mut again = Batch::new();
        probe.write(&mut again, blob);
        assert!(again.heard::<Probe>().all(|heard| heard.is_ok()));
    }
}

fuzz_target!(|bytes: &[u8]| {
    let ours = link::Hello { system: "dht", version: 3, node: 1, core: 0, challenge: None };
    for ours in [ours, link::Hello { challenge: Some([7; 32]), ..ours }] {
        if let Outcome::Done { value: (hello, number), used } = link::read_numbered_hello(bytes, &ours) {
            let mut again = Vec::new();
            link::write_numbered_hello(&mut again, &hello, number);
            assert_eq!(again, bytes[..used]);
        }
    }
    if let Outcome::Done { value, used } = link::read(bytes, &link::Limits::default()) {
        assert_eq!(
            link::header(value.to, value.archive.len(), value.blob.map(<[u8]>::len)),
            bytes[..link::HEADER]
        );
        assert!(used <= bytes.len());
        read(value.archive, value.blob.is_some());
    }
    for envelope in message::envelopes(bytes).flatten() {
        read(envelope.archive, envelope.blob);
    }
    read(bytes, false);
});
