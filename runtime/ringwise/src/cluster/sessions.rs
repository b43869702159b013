//! Applies each write once, however often it is sent.
//!
//! A core that sends writes is a *session*, with a random ID for each start. It numbers its writes, and keeps the number when it repeats one.
//! A partition stores each answer until a later write of the session shows, by its `oldest_pending`, that the core no longer waits for it.
//! Sessions are part of the replicated state, so a new leader has them too.
//!
//! A session never ends, so the least recently used ones are evicted. That needs no clock: each write names an index of the log,
//! `sent_after`, that precedes all of its attempts. If the partition may have evicted an answer from after that index, it refuses the write.

use super::message::{Answer, Stamp};
use rkyv::{Archive, Deserialize, Serialize};
use std::collections::BTreeMap;

/// All copies must evict alike, so these two bounds are part of the stored format. Each start of a node adds one session.
const SESSIONS_MAX: usize = 256;
const ANSWER_BYTES_MAX: u64 = 16 << 20;
/// The weight of an answer in addition to its reply.
const ANSWER_OVERHEAD: u64 = 64;

#[derive(Archive, Serialize, Deserialize, Default)]
pub(super) struct Sessions {
    sessions: BTreeMap<u64, Session>,
    answer_bytes: u64,
    /// No evicted session has had a write after this index.
    evicted_upto: u64,
}

#[derive(Archive, Serialize, Deserialize, Default)]
struct Session {
    /// The session knows of all its writes after this index.
    known_after: u64,
    last_used: u64,
    oldest_pending: u64,
    answers: BTreeMap<u64, Answer>,
}

impl Sessions {
    /// Calls `write` unless the write of this stamp may have been applied before, and passes the answer to `reply`.
    pub(super) fn apply(
        &mut self,
        index: u64,
        stamp: Stamp,
        write: impl FnOnce() -> Answer,
        reply: impl FnOnce(&Answer),
    ) {
        let known_after = self.evicted_upto;
        let session = self
            .sessions
            .entry(stamp.session)
            .or_insert_with(|| Session { known_after, ..Session::default() });
        session.last_used = index;
        session.oldest_pending = session.oldest_pending.max(stamp.oldest_pending);
        while let Some(first) =
            session.answers.first_entry().filter(|first| *first.key() < session.oldest_pending)
        {
            self.answer_bytes -= weight(&first.remove());
        }
        if let Some(answer) = session.answers.get(&stamp.number) {
            crate::sometimes("a repeated write gets its stored answer", true);
            reply(answer);
        } else if stamp.number < session.oldest_pending || stamp.sent_after < session.known_after {
            reply(&Answer::Expired(index));
        } else {
            let answer = write();
            reply(&answer);
            self.answer_bytes += weight(&answer);
            session.answers.insert(stamp.number, answer);
        }
        while self.sessions.len() > SESSIONS_MAX || self.answer_bytes > ANSWER_BYTES_MAX {
            self.evict();
        }
    }

    fn evict(&mut self) {
        let oldest = self.sessions.iter().min_by_key(|(_, session)| session.last_used).map(|(id, _)| *id);
        let session = oldest.and_then(|id| self.sessions.remove(&id)).expect("a bound is exceeded");
        self.answer_bytes -= session.answers.values().map(weight).sum::<u64>();
        self.evicted_upto = self.evicted_upto.max(session.last_used);
    }
}

fn weight(answer: &Answer) -> u64 {
    ANSWER_OVERHEAD + if let Answer::Done(reply) = answer { reply.len() as u64 } else { 0 }
}
