//! Gathers the requests of a pipeline into a [run](crate::execution::run), from the first one that this core cannot execute at once.

use crate::clients::session::Session;
use crate::execution::engine::Engine;
use crate::execution::run::Run;
use dht_data::commands::request::Request;
use dht_data::commands::row::{Command, Handler, PUBSUB};
use dht_data::protocol::buffer::Buffer;
use machine::CoreId;

/// A run ends once it has this many requests or bytes, which bounds the time for which it can hold locks.
const REQUESTS_MAX: usize = 512;
const BYTES_MAX: usize = 256 * 1024;
/// The capacity with which a run starts, so that it seldom has to grow.
const BYTES_FIRST: usize = 1024;

/// The requests that were read during the current event and have not been submitted yet.
#[derive(Debug, Default)]
pub(super) struct RunBuilder {
    requests: Buffer,
    count: usize,
    /// The owner of the last request's first key.
    owner: Option<CoreId>,
    hops: usize,
    /// The client was waiting for a reply when the run began.
    follows_request: bool,
}

/// Whether a run can include a command.
#[inline]
pub(super) fn can_include(command: &Command) -> bool {
    command.has_one_key
        || (matches!(command.handler, Handler::Keys(_)) && !command.keys.is_empty() && !command.has(PUBSUB))
}

impl RunBuilder {
    /// Whether a run has begun. The client's next request must then join it, or wait for it.
    #[inline]
    pub(super) fn has_begun(&self) -> bool {
        self.count > 0
    }

    #[inline]
    pub(super) fn add(&mut self, session: &mut Session, request: &Request<'_>, engine: &mut Engine) {
        if !self.has_begun() {
            self.follows_request = session.is_pipelining();
            self.requests.bytes.reserve(BYTES_FIRST);
        }
        let owner = engine.cluster.core_of(request.slot);
        self.hops += usize::from(self.owner.replace(owner) != Some(owner));
        self.count += 1;
        let reply_to = session.reserve_reply_as(request.reply_to.format);
        Request { reply_to, ..*request }.encode(&mut self.requests);
        if self.count == REQUESTS_MAX || self.requests.len() >= BYTES_MAX {
            self.submit(session, engine);
        }
    }

    /// Submits the run unless the next request can join it. Returns whether that request must wait.
    #[inline]
    pub(super) fn submit_before(
        &mut self,
        session: &mut Session,
        next: Option<&Command>,
        engine: &mut Engine,
    ) -> bool {
        let is_complete = self.has_begun() && !next.is_some_and(can_include);
        if is_complete {
            self.submit(session, engine);
        }
        is_complete
    }

    /// Submits the run at the end of an event, which has left `unread` bytes of input.
    #[inline]
    pub(super) fn end_reading(&mut self, session: &mut Session, unread: usize, engine: &mut Engine) {
        let Some(owner) = self.owner else { return };
        // A client that does not pipeline needs no run, because the reply shows that its request has been executed.
        let is_alone = self.count == 1 && unread == 0 && !self.follows_request;
        if is_alone && engine.try_forward(owner, &mut self.requests) {
            session.held.at_barrier = true;
            (self.count, self.owner, self.hops) = (0, None, 0);
        } else {
            self.submit(session, engine);
        }
    }

    #[inline(never)]
    fn submit(&mut self, session: &mut Session, engine: &mut Engine) {
        let Self { requests, hops, follows_request, .. } = core::mem::take(self);
        session.held.by_transaction = true;
        let run = Run::new(engine.cluster.own_core(), requests, session.last_request_at);
        engine.begin_run(run, hops, follows_request);
    }
}
