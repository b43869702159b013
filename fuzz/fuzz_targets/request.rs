//! Checks that a RESP request parses the same whether it arrives whole or in two pieces.
#![no_main]

#[path = "../../runtime/wire/tests/wire/pieces.rs"]
mod pieces;

use libfuzzer_sys::fuzz_target;
use wire::resp::{Limits, Reader};

fn open() -> pieces::Reader {
    let limits = Limits { inline_max: 512, bulk_max: 4096, arguments_max: 1024, ..Limits::default() };
    let mut reader = Reader::new(limits);
    Box::new(move |bytes| {
        pieces::text(reader.next(bytes).map(|request| {
            let arguments = request.arguments(0).map(|argument| argument.escape_ascii().to_string());
            arguments.collect::<Vec<_>>()
        }))
    })
}

fuzz_target!(|bytes: &[u8]| drop(pieces::check_cut(open, bytes)));
