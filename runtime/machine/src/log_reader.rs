//! Recovery for a service whose cores share one log: the log is read once, and the cores receive their parts of it as tasks.
//!
//! The reader always names the core whose result it awaits, so the outcome does not depend on the speed of the cores. The simulator can
//! therefore run each task as soon as it is sent.

use crate::event::Recovered;
use crate::id::CoreId;
use crate::parcel::Parcel;

/// Receives the stored data of a whole node. It runs on a thread of its own, and may block.
pub trait LogReader: Send {
    /// Called for each snapshot part and record, in the order in which core 0 would recover them.
    fn read(&mut self, stored: Recovered<'_>, cores: &mut dyn RecoveringCores);

    /// Called after the last record, unless the log is damaged. Each core runs its remaining tasks before it becomes ready.
    fn finish(self: Box<Self>, cores: &mut dyn RecoveringCores);
}

/// The cores of a node, while they run the tasks of a [`LogReader`].
pub trait RecoveringCores {
    /// Queues a task for `Service::on_recovery_task`. The reader must bound the queue by waiting for results.
    fn send(&mut self, core: CoreId, task: Parcel);

    /// Waits for the oldest result of a core that has not been received yet. Returns `None` if the core has failed, which ends the startup.
    fn receive(&mut self, core: CoreId) -> Option<Parcel>;
}
