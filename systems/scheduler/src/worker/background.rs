//! Discards the output that background processes write after their job has ended. A closed pipe would kill them with SIGPIPE.

use machine::{ConnId, Context};
use std::collections::VecDeque;

/// At most this many pipes stay open. A further one closes the oldest, so that the node never runs out of descriptors.
const PIPES_MAX: usize = 512;

#[derive(Debug, Default)]
pub(super) struct BackgroundPipes(VecDeque<ConnId>);

impl BackgroundPipes {
    pub(super) fn add(&mut self, pipe: ConnId, cx: &mut impl Context) {
        if self.0.len() >= PIPES_MAX
            && let Some(oldest) = self.0.pop_front()
        {
            cx.abort(oldest);
        }
        self.0.push_back(pipe);
    }

    pub(super) fn contains(&self, conn: ConnId) -> bool {
        self.0.contains(&conn)
    }

    /// Forgets a closed connection, and returns whether it was one of these pipes.
    pub(super) fn remove(&mut self, conn: ConnId) -> bool {
        self.0.iter().position(|pipe| *pipe == conn).and_then(|at| self.0.remove(at)).is_some()
    }
}
