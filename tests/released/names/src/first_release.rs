//! Release 0.1.1 lacks some names of release 0.1.0, or defines them differently. This module uses those names in
//! the same way as a program that was written for 0.1.0.

use machine::id::Key;
use machine::{Kept, Seat};
use reactor::Fatal;
use reactor::log::{Keeping, Log, Opening};
use state::Queue;
use std::path::Path;
use wire::peer::{Batch, Fault, Message};
use wire::websocket::{Data, Heard, Text};

fn bury(queue: &mut Queue<u32>, item: Key) {
    queue.bury(item);
}

fn open_log(directory: &Path, seat: Seat, keeping: &Keeping) -> Result<Log, Fatal> {
    let opening = Opening::look(directory, seat, "chat", 1, keeping, &mut |_: Kept<'_>| {})?;
    Ok(opening.go_on()?.0)
}

fn round_trip(batch: &mut Batch) -> Result<(), Fault> {
    7_u32.write(batch, false);
    batch.envelopes().try_for_each(|envelope| u32::hear(envelope.archive).map(drop))
}

fn length(heard: &Heard) -> usize {
    match heard {
        Heard::Text(text) => <Text as core::ops::Deref>::deref(text).chars().count(),
        Heard::Binary(data) => <Data as core::ops::Deref>::deref(data).len(),
        Heard::Pong | &Heard::Over => 0,
    }
}
