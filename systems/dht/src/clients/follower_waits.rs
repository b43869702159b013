//! On the leader, handles the clients that are blocked in WAIT or WAITAOF.
//!
//! A wait begins when the client's writes are committed. Delivery between cores is causal, so the commit index in the next report of
//! `Progress` includes those writes. The client then waits until enough followers have reached that index.

use super::Clients;
use crate::clients::session::{Awaited, Wait};
use crate::message::ArchivedProgress;
use machine::Context;

impl Clients {
    /// Ends each wait for which enough followers have reached the awaited index. Returns whether any client is still waiting.
    pub(crate) fn on_progress(&mut self, progress: &ArchivedProgress, cx: &mut impl Context) -> bool {
        for conn in self.sessions.awaiting_followers.clone() {
            let Some(mut session) = self.sessions.take(conn) else { continue };
            if let Some(Wait { awaited: Awaited::Followers { wanted, index, count }, .. }) = &mut session.wait
            {
                let index = *index.get_or_insert(progress.committed.into());
                *count = progress.followers.iter().filter(|reached| **reached >= index).count() as u64;
                let (wanted, count) = (*wanted, *count);
                if wanted.is_satisfied(true, count) {
                    self.reply(&mut session, |reply| wanted.write_reply(true, count, &mut reply.resp()));
                    self.end_wait(&mut session, true, cx);
                }
            }
            self.release(session, cx);
        }
        !self.sessions.awaiting_followers.is_empty()
    }
}
