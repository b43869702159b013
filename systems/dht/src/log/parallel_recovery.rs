//! Recovers a node with several cores. One reader joins the records and follows the Raft group, but decodes no effect.
//!
//! The reader gathers records into *rounds*. Each core [divides](dht_data::keyspace::effect::parts) a share of a round's records by their
//! owners. The reader then passes each core its parts in the order of the log, and reads on while the cores apply them.
//!
//! If a value moves to a key of another core, the reader fetches it from the one core and passes it to the other.
//!
//! No core begins a round before all cores have applied the previous one. That bounds the buffers to three rounds. It also keeps the cores
//! from holding data of distant moments of the log, which together could need more memory than the node ever had.

mod dispatcher;
pub(crate) mod tasks;

use crate::log::recovery::{Outcome, Recovery};
use dispatcher::Dispatcher;
use machine::Recovered;
use machine::log_reader::{LogReader, RecoveringCores};
use tasks::Task;

pub(crate) struct Reader {
    recovery: Recovery,
    dispatcher: Dispatcher,
}

impl Reader {
    pub(crate) fn new(cores: u16, tail_bytes: usize) -> Self {
        let mut recovery = Recovery::default();
        recovery.tail_bytes = tail_bytes;
        Self { recovery, dispatcher: Dispatcher::new(cores) }
    }
}

impl LogReader for Reader {
    fn read(&mut self, stored: Recovered<'_>, cores: &mut dyn RecoveringCores) {
        self.recovery.read(stored, &mut self.dispatcher.with(cores));
    }

    fn finish(mut self: Box<Self>, cores: &mut dyn RecoveringCores) {
        let mut target = self.dispatcher.with(cores);
        let mut outcome = self.recovery.finish_for_start(&mut target);
        target.send_to_all(|| Task::End(Box::new(Outcome { stored: outcome.stored.take(), ..outcome })));
    }
}
