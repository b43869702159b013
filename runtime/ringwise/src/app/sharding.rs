//! The methods with which a task reaches the core that owns a key.

use super::failures::log_stream_result;
use super::handle::{Core, Job};
use crate::executor::{Name, Operation, Role, Task};
use crate::net::TcpStream;
use machine::message::Batch;
use machine::{Archived, CoreId, Message};
use std::marker::PhantomData;
use std::{fmt, io};

/// The reply to [`Core::request`], in the buffer into which the other core has serialized it.
pub struct Reply<R>(Batch, PhantomData<fn() -> R>);

impl<R: Message> Reply<R> {
    /// Serializes a value. It is only borrowed, so a reply from the core's state needs no clone.
    pub fn new(value: &R) -> Self {
        Self(serialize(value), PhantomData)
    }

    /// Returns the value, which is read in place. Each call validates the buffer, so keep the reference.
    #[must_use]
    pub fn get(&self) -> &Archived<R> {
        access::<R>(&self.0)
    }
}

impl<R> fmt::Debug for Reply<R> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Reply").finish_non_exhaustive()
    }
}

impl<S: 'static> Core<S> {
    /// Returns the core that owns a key on the consistent-hash ring. Every core returns the same answer. With one more core, only the keys
    /// of that core change their owner. Tables and [`core_for`](Self::core_for) use another assignment, so do not mix the two.
    #[must_use]
    pub fn owner(&self, key: impl AsRef<[u8]>) -> CoreId {
        self.ring().owner(state::hash::hash64(key.as_ref(), 0)).map_or(CoreId(0), |(_, core)| core)
    }

    /// Sends a [message](crate::message) to a core, where `answer` reads it in place and may change that core's state.
    ///
    /// At most 64 requests or their replies travel between one core and another. Further requests wait, and keep their order. Dropping
    /// the future cancels a request only if it is still waiting.
    ///
    /// # Panics
    /// Panics if there is no such core, or if `answer` has panicked.
    pub async fn request<Q: Message, R: Message>(
        &self,
        core: CoreId,
        request: &Q,
        answer: impl FnOnce(&mut S, &Archived<Q>) -> Reply<R> + Send + 'static,
    ) -> Reply<R> {
        let job = Job::Message(
            serialize(request),
            Box::new(|owner, request| owner.cast().state(|state| answer(state, access::<Q>(request)).0)),
        );
        let reply = self.submit(core, job).await;
        Reply(
            reply.unwrap_or_else(|error| panic!("a request to core {} failed: {error}", core.0)),
            PhantomData,
        )
    }

    /// Like [`TcpStream::move_to`], but `serve` gets the state of that core, and is treated like a handler
    /// of [`App::accept`](crate::app::App::accept).
    pub fn move_stream(
        &self,
        stream: TcpStream,
        core: CoreId,
        serve: impl AsyncFnOnce(TcpStream, Self) -> io::Result<()> + Send + 'static,
    ) {
        self.local.assert_exists(core);
        let serve = async |stream| log_stream_result(serve(stream, Core::current().cast()).await);
        let task = |stream| Task::new(Role::Work, Name::STREAM, Box::pin(serve(stream)));
        self.local.queue(Operation::Move(stream, core, Box::new(task)));
    }
}

fn serialize(message: &impl Message) -> Batch {
    let mut batch = Batch::default();
    message.write(&mut batch, false);
    batch
}

fn access<M: Message>(batch: &Batch) -> &Archived<M> {
    let message = batch.envelopes().find_map(|envelope| M::access(envelope.archive).ok());
    message.expect("the batch was serialized from this type")
}
