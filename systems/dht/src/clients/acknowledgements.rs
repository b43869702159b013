//! Handles the clients that are blocked in WAIT or WAITAOF. They wait for the disk, for the followers of a shard, and for replicas.
//!
//! A wait begins when the client's writes have their replies. Delivery between cores is causal, so the commit index in the next report of
//! `Progress` includes those writes. The client then waits until enough followers have reached that index.

use super::Clients;
use crate::clients::session::{Awaited, PendingAcknowledgements, Wait};
use crate::message::{ArchivedProgress, ReplicaProgress};
use machine::{ConnId, Context};

impl Clients {
    /// Returns the number of a new wait.
    pub(crate) fn next_wait_number(&mut self) -> u64 {
        self.sessions.last_wait += 1;
        self.sessions.last_wait
    }

    /// Handles the clients in WAITAOF whose writes have become durable.
    pub(crate) fn on_durable(&mut self, durable: u64, cx: &mut impl Context) {
        while let Some(&(_, conn)) =
            self.sessions.awaited_batches.first().filter(|(batch, _)| *batch <= durable)
        {
            self.sessions.awaited_batches.pop_first();
            self.update_wait(conn, cx, |wait| (wait.is_durable, wait.batch) = (true, None));
        }
    }

    /// Counts the followers that have the writes of each wait. Returns whether any client is still waiting.
    pub(crate) fn on_progress(&mut self, progress: &ArchivedProgress, cx: &mut impl Context) -> bool {
        self.update_waits(cx, |wait| {
            let index = *wait.index.get_or_insert(progress.committed.into());
            wait.followers = progress.followers.iter().filter(|reached| **reached >= index).count() as u64;
        })
    }

    /// Like [`on_progress`](Self::on_progress), for the replicas.
    pub(crate) fn on_replica_progress(&mut self, progress: &ReplicaProgress, cx: &mut impl Context) -> bool {
        self.update_waits(cx, |wait| {
            if wait.number <= progress.last_wait {
                // An offset of 0 means that the replica has acknowledged nothing.
                let offset = *wait.offset.get_or_insert(progress.offset.max(1));
                let reached = progress.replicas.iter().map(|replica| match wait.wanted.local {
                    Some(_) => replica.synced,
                    None => replica.applied,
                });
                wait.replicas = reached.filter(|reached| *reached >= offset).count() as u64;
            }
        })
    }

    fn update_waits(&mut self, cx: &mut impl Context, update: impl Fn(&mut PendingAcknowledgements)) -> bool {
        for conn in self.sessions.awaiting_acknowledgements.clone() {
            self.update_wait(conn, cx, &update);
        }
        !self.sessions.awaiting_acknowledgements.is_empty()
    }

    /// Updates the wait of a client, and ends it if it is satisfied.
    fn update_wait(
        &mut self,
        conn: ConnId,
        cx: &mut impl Context,
        update: impl Fn(&mut PendingAcknowledgements),
    ) {
        let Some(mut session) = self.sessions.take(conn) else { return };
        if let Some(Wait { awaited: Awaited::Acknowledgements(wait), .. }) = &mut session.wait {
            update(wait);
            if wait.index.is_some() && wait.is_satisfied() {
                let wait = *wait;
                self.reply(&mut session, |reply| wait.write_reply(&mut reply.resp()));
                self.end_wait(&mut session, true, cx);
            }
        }
        self.release(session, cx);
    }
}
