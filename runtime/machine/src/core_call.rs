//! Requests and replies between cores.
//!
//! The caller attaches a tag that identifies the request. The tag travels with the request and returns with the reply.
//! There is therefore no table of pending calls, so a request that is never answered holds no memory.

use crate::context::Context;
use crate::id::Peer;
use crate::message::FromArchived;
use core::marker::PhantomData;
use rkyv::{Archive, Archived, Deserialize, Serialize};

/// A message that is either a request of type `Q` or its reply of type `R`.
///
/// The caller attaches a tag of type `T`, such as the id of a client's request, and gets it back with the reply. Use
/// this type as the service's `Message`, or as a variant of a message type that implements `From<CoreCall<Q, R, T>>`.
#[derive(Debug, Archive, Serialize, Deserialize)]
pub struct CoreCall<Q, R, T> {
    tag: T,
    body: Body<Q, R>,
}

/// This type is public only because the derived bounds of [`CoreCall`] mention it.
#[derive(Debug, Archive, Serialize, Deserialize)]
pub enum Body<Q, R> {
    Request(Q),
    Reply(R),
}

/// The content of a received [`CoreCall`]. The request and the reply are read in place.
pub enum CoreCallEvent<'a, Q: Archive, R: Archive, T> {
    /// A request, and the handle with which to answer it.
    Request(&'a Archived<Q>, Caller<Q, R, T>),
    /// The tag of a request that this core has sent, and the reply.
    Reply(T, &'a Archived<R>),
}

/// A handle for replying to the sender of a request. Store the handle to reply in a later event. If the handle is
/// dropped, the sender gets no reply.
#[derive(Debug)]
#[must_use = "the sender of the request waits for a reply"]
pub struct Caller<Q, R, T> {
    peer: Peer,
    tag: T,
    call: PhantomData<fn(Q, R)>,
}

impl<Q: Archive, R: Archive, T: FromArchived> CoreCall<Q, R, T> {
    /// Creates a request, to be sent like any other message.
    #[must_use]
    pub fn request(tag: T, request: Q) -> Self {
        Self { tag, body: Body::Request(request) }
    }

    /// Returns the request or the reply in a message that `on_message` has received.
    #[must_use]
    pub fn open(from: Peer, message: &Archived<Self>) -> CoreCallEvent<'_, Q, R, T> {
        let tag = T::from_archived(&message.tag);
        match &message.body {
            ArchivedBody::Request(request) => {
                CoreCallEvent::Request(request, Caller { peer: from, tag, call: PhantomData })
            }
            ArchivedBody::Reply(reply) => CoreCallEvent::Reply(tag, reply),
        }
    }
}

impl<Q, R, T> Caller<Q, R, T> {
    /// Sends the reply.
    pub fn reply<M: From<CoreCall<Q, R, T>>>(self, reply: R, cx: &mut impl Context<Message = M>) {
        cx.send(self.peer, M::from(CoreCall { tag: self.tag, body: Body::Reply(reply) }));
    }
}
