//! With `write` durability, tracks the batches whose replies wait until their effects are in the page cache.

use crate::message::{DhtContext, FromSequencer, Message};
use machine::{CoreId, LogPosition, RuntimeRequests};
use std::collections::VecDeque;

#[derive(Debug, Default)]
pub(super) struct Unwritten {
    /// For each core, the number of its last batch that has arrived since the last `write`.
    arrived: Vec<(CoreId, u64)>,
    /// The earlier batches, each with a position after its effects.
    waiting: VecDeque<(LogPosition, CoreId, u64)>,
}

impl Unwritten {
    pub(super) fn add(&mut self, core: CoreId, batch: u64) {
        self.arrived.retain(|(other, _)| *other != core);
        self.arrived.push((core, batch));
    }

    /// Writes the log, and acknowledges the batches that now survive a killed process. All effects must have been appended before `end`.
    pub(super) fn write(&mut self, end: LogPosition, cx: &mut impl DhtContext) {
        self.waiting.extend(self.arrived.drain(..).map(|(core, batch)| (end, core, batch)));
        if self.waiting.is_empty() {
            return;
        }
        let written = cx.runtime_requests().write_log();
        while let Some((_, core, batch)) = self.waiting.pop_front_if(|(position, ..)| *position <= written) {
            cx.send_to_core(core, Message::FromSequencer(FromSequencer::Written(batch)));
        }
    }
}
