//! Typed calls between nodes.

use super::config::TIMEOUT_MAX;
use super::encoding::{MESSAGE_BYTES_MAX, Value, encode, with_archive};
use super::error::Error;
use super::link::Responder;
use super::links::{Handler, Links};
use crate::shards::Sharded;
use crate::task::spawn;
use crate::time::Instant;
use machine::message::Batch;
use machine::{Archived, Message};
use state::hash::hash64;
use std::fmt;
use std::io::{self, ErrorKind};
use std::marker::PhantomData;
use std::rc::Rc;
use std::time::Duration;

/// A handle of a function that every node serves under one name, from [`Cluster::procedure`](super::Cluster::procedure). It takes a
/// request of the type `Q`, and returns an `R`. The handle is cheap to clone, and any core can use it.
pub struct Procedure<Q, R> {
    channel: u64,
    timeout: Duration,
    types: PhantomData<fn(Q) -> R>,
}

/// Runs the calls that arrive on one core.
struct Server<Q, F>(Rc<F>, PhantomData<Q>);

impl<Q: Message + 'static, R: Value> Procedure<Q, R> {
    pub(super) async fn serve(
        links: &Sharded<Rc<Links>>,
        name: &str,
        cluster: u64,
        timeout: Duration,
        handler: impl AsyncFn(&Archived<Q>) -> R + Clone + Send + 'static,
    ) -> io::Result<Self> {
        let channel = hash64(format!("procedure {name}").as_bytes(), cluster);
        let register = async move |links: &Rc<Links>| {
            Ok(links.register(channel, Rc::new(Server::<Q, _>(Rc::new(handler), PhantomData))))
        };
        if links.call_all(register).await?.contains(&false) {
            let message = format!("this node already serves a procedure named {name}");
            return Err(io::Error::new(ErrorKind::AlreadyExists, message));
        }
        Ok(Self { channel, timeout, types: PhantomData })
    }

    /// Returns a handle whose calls have this timeout, instead of the [node's](super::Config::request_timeout).
    #[must_use]
    pub fn with_timeout(&self, timeout: Duration) -> Self {
        Self { timeout: timeout.min(TIMEOUT_MAX), ..*self }
    }

    /// Calls the function on a node, which may be this one. While the link is down or full, the call waits for it.
    ///
    /// A call is sent at most once. Neither a timeout nor dropping the future interrupts the function.
    ///
    /// # Errors
    /// - [`Error::Unavailable`] if the call could not be sent within the timeout, or if the node does not serve the name.
    /// - [`Error::Unknown`] if the link has failed or the timeout has passed after the call was sent.
    /// - [`Error::Failed`] if the function has panicked, or if the node uses other types.
    /// - [`Error::TooLarge`] if the request is too large.
    ///
    /// # Panics
    /// Panics outside a task of the runtime that has joined the cluster.
    pub async fn call(&self, node: u16, request: &Q) -> Result<R, Error> {
        let links = Links::local().expect("a procedure is called in the runtime that has joined its cluster");
        let (request, deadline) = (encode(request), Instant::now() + self.timeout);
        if request.len() > MESSAGE_BYTES_MAX {
            return Err(Error::TooLarge);
        }
        let reply = links.call(node, self.channel, &request, deadline).await?;
        R::decode(&reply).ok_or(Error::Failed)
    }
}

impl<Q: Message + 'static, R: Value, F: AsyncFn(&Archived<Q>) -> R + 'static> Handler for Server<Q, F> {
    fn on_message(&self, _: u16, body: &[u8], responder: Option<Responder>) {
        let Some(responder) = responder else { return };
        let (handler, mut batch) = (self.0.clone(), Batch::default());
        batch.carry(body, false);
        spawn(async move {
            let Some(request) = batch.envelopes().find_map(|envelope| Q::access(envelope.archive).ok())
            else {
                return;
            };
            let reply = handler(request).await;
            responder.wait_for_room().await;
            with_archive(&reply, |reply| {
                if reply.len() <= MESSAGE_BYTES_MAX {
                    responder.reply(&[reply]);
                }
            });
        });
    }
}

impl<Q, R> Clone for Procedure<Q, R> {
    fn clone(&self) -> Self {
        Self { ..*self }
    }
}

impl<Q, R> fmt::Debug for Procedure<Q, R> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Procedure").field("timeout", &self.timeout).finish_non_exhaustive()
    }
}
