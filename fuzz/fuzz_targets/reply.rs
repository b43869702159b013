//! Checks that a RESP reply parses the same whether it arrives whole or in two pieces.
#![no_main]

#[path = "../../runtime/wire/tests/wire/pieces.rs"]
mod pieces;

use libfuzzer_sys::fuzz_target;
use wire::resp::{Replies, Reply, ReplyLimits};

fn open() -> pieces::Reader {
    let limits = ReplyLimits { line_max: 512, bulk_max: 4096, elements_max: 1024, ..ReplyLimits::default() };
    let mut reader = Replies::new(limits);
    Box::new(move |bytes| {
        pieces::text(reader.next(bytes).map(|reply| {
            walk(&reply);
            reply
        }))
    })
}

/// Checks that every aggregate has its declared number of elements. The recursion is bounded by `depth_max`.
fn walk(reply: &Reply<'_>) {
    if let Reply::Array(many) | Reply::Set(many) | Reply::Map(many) | Reply::Push(many) = reply {
        assert_eq!(many.iter().inspect(walk).count(), many.len());
    }
}

fuzz_target!(|bytes: &[u8]| drop(pieces::check_cut(open, bytes)));
