//! Runs a service's [`LogReader`] on a pool thread, and its tasks on the cores.
//!
//! Nobody can wait forever: a reader or a core that ends for any reason drops its channels, which wakes the other side.

use crate::lifecycle::fatal::ExitError;
use crate::thread_pool::SYSTEM_CALLS;
use flume::{Receiver, Sender};
use machine::log_reader::{LogReader, RecoveringCores};
use machine::{CoreId, Parcel, Recovered};

/// One end of the channels between the reader and a core.
pub(crate) struct TaskChannel {
    outgoing: Sender<Parcel>,
    incoming: Receiver<Parcel>,
}

impl TaskChannel {
    fn pair() -> (Self, Self) {
        let (task_sender, tasks) = flume::unbounded();
        let (result_sender, results) = flume::unbounded();
        (Self { outgoing: task_sender, incoming: results }, Self { outgoing: result_sender, incoming: tasks })
    }

    /// On a core, runs tasks until the reader has ended.
    pub(crate) fn serve(self, run: impl FnMut(Parcel) -> Option<Parcel>) {
        self.incoming.iter().filter_map(run).for_each(|result| _ = self.outgoing.send(result));
    }
}

struct Cores(Vec<TaskChannel>);

impl RecoveringCores for Cores {
    fn send(&mut self, core: CoreId, task: Parcel) {
        // A core that has ended reports its own failure.
        let _ = self.0[core.index()].outgoing.send(task);
    }

    fn receive(&mut self, core: CoreId) -> Option<Parcel> {
        self.0[core.index()].incoming.recv().ok()
    }
}

/// A reader that has not started yet.
pub(crate) struct SharedReader {
    reader: Box<dyn LogReader>,
    cores: Cores,
}

impl SharedReader {
    /// Also returns the channel of each core.
    pub(crate) fn new(reader: Box<dyn LogReader>, cores: usize) -> (Self, Vec<TaskChannel>) {
        let (own_ends, core_ends) = (0..cores).map(|_| TaskChannel::pair()).unzip();
        (Self { reader, cores: Cores(own_ends) }, core_ends)
    }

    /// Calls `read_logs` on a pool thread with a callback that feeds the reader, and `meanwhile` on this thread.
    ///
    /// # Errors
    /// Returns the error of `read_logs`, or fails if no thread can be started.
    pub(crate) fn run<T: Send + 'static>(
        self,
        read_logs: impl FnOnce(&mut dyn FnMut(Recovered<'_>)) -> Result<T, ExitError> + Send + 'static,
        meanwhile: impl FnOnce(),
    ) -> Result<T, ExitError> {
        let Self { mut reader, mut cores } = self;
        let (sender, outcome) = flume::bounded(1);
        let job = move || {
            let result = read_logs(&mut |stored| reader.read(stored, &mut cores));
            let _ = sender.send(result.inspect(|_| reader.finish(&mut cores)));
        };
        SYSTEM_CALLS
            .try_run(job)
            .map_err(|error| ExitError::machine(format!("cannot start a thread to read the log: {error}")))?;
        meanwhile();
        outcome.recv().expect("the reader of the log has panicked")
    }
}
