//! The interface between an executor and a service that adds its own connections or operations, such as an HTTP server.

use machine::{ConnId, Context};

/// The parts of a service that work together with its tasks. `()` has no such parts.
pub(crate) trait User {
    /// Starts the next operation of the user's own queue. It is called once for each [`Operation::User`](super::Operation::User), so that
    /// the operations of both queues start in the order in which a task has requested them.
    fn start_operation(&mut self, _: &mut impl Context) {}

    /// Passes one result on, for example to the task that awaits it. Returns false if there is none. Tasks are polled only after that.
    fn step(&mut self, _: &mut impl Context) -> bool {
        false
    }

    /// Called after a [connection's waker](super::LocalCore::connection_waker) has been woken.
    fn on_connection_woken(&mut self, _: ConnId, _: &mut impl Context) {}

    /// Returns whether there is a client for which a shutdown must wait.
    fn has_work(&self) -> bool {
        false
    }

    /// Returns whether a call from this core to any core is unanswered.
    fn has_calls(&self) -> bool {
        false
    }

    /// Returns whether there is an operation for which a shutdown must wait, even if no task needs it.
    fn has_operations(&self) -> bool {
        false
    }

    /// Called at the end of a shutdown, before the core closes its connections.
    fn close(&mut self, _: &mut impl Context) {}
}

impl User for () {}
