//! The task of each core that accepts a server's connections, and waits for them at the end.

use super::application::Factory;
use super::connection::Protocols;
use super::task_group::TaskGroup;
use crate::app::Core;
use crate::net::TcpListener;
use crate::task::{JoinHandle, spawn, spawn_on, until_shutdown, yield_now};
use crate::time;
use machine::Address;
use std::future::poll_fn;
use std::io;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::sync::oneshot;

/// Requests get this share of the time until the deadline of a shutdown. The rest is for the code that follows the server.
const REQUESTS_SHARE: f64 = 0.9;
/// A listener outlives the turn in which its server stops, because connections from other cores arrive at the end of a turn.
const HANDOVER_DELAY: Duration = Duration::from_millis(1);

/// Completes when all workers have ended, or one has failed. Dropping it cancels them.
pub(super) struct Workers(Vec<JoinHandle<io::Result<()>>>);

/// The workers accept connections until this is dropped.
pub(super) type Accepting = Vec<oneshot::Sender<!>>;

struct Worker<F> {
    factory: F,
    head_timeout: Duration,
    stop_accepting: oneshot::Receiver<!>,
}

impl Workers {
    pub(super) fn start(
        listeners: Vec<TcpListener>,
        factory: impl Factory,
        head_timeout: Duration,
    ) -> (Self, Accepting) {
        let mut accepting = Vec::new();
        let mut new_worker = || {
            let (sender, stop_accepting) = oneshot::channel();
            accepting.push(sender);
            Worker { factory: factory.clone(), head_timeout, stop_accepting }
        };
        let shard = Core::current().shard();
        let mut tasks = Vec::new();
        for listener in listeners {
            for core in shard.all_cores().filter(|core| *core != shard.core) {
                let worker = new_worker();
                let address = listener.address().clone();
                tasks.push(spawn_on(core, || worker.join(address)));
            }
            tasks.push(spawn(new_worker().run(listener)));
        }
        (Self(tasks), accepting)
    }
}

impl Future for Workers {
    type Output = io::Result<()>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        for index in (0..self.0.len()).rev() {
            if let Poll::Ready(result) = Pin::new(&mut self.0[index]).poll(cx) {
                drop(self.0.swap_remove(index));
                result??;
            }
        }
        if self.0.is_empty() { Poll::Ready(Ok(())) } else { Poll::Pending }
    }
}

impl Drop for Workers {
    fn drop(&mut self) {
        self.0.iter().for_each(JoinHandle::abort);
    }
}

impl<F: Factory> Worker<F> {
    /// Shares the connections of another core's listener.
    async fn join(self, address: Address) -> io::Result<()> {
        let Some(listener) = until_shutdown(TcpListener::open(address, false)).await else { return Ok(()) };
        self.run(listener?).await
    }

    async fn run(self, listener: TcpListener) -> io::Result<()> {
        let core = Core::current();
        let (tasks, _cancel_on_drop) = TaskGroup::new();
        let protocols = Protocols::new(tasks.clone(), self.head_timeout);
        let stop = async {
            until_shutdown(self.stop_accepting).await;
            time::sleep(HANDOVER_DELAY).await;
        };
        let serve = async {
            tokio::select! {
                biased;
                // This branch is first, because dropping the listener would reset the connections in its queue.
                never = accept(listener, self.factory, protocols.into()) => match never {},
                () = stop => {}
            }
            // The core closes the listener meanwhile, so that the port is free when the server returns.
            yield_now().await;
            tasks.drain().await;
        };
        tokio::select! {
            biased;
            () = serve => {}
            () = cutoff(&core) => log::warn!("the shutdown is about to time out, so unfinished responses are cut off"),
        }
        Ok(())
    }
}

async fn accept(listener: TcpListener, mut factory: impl Factory, protocols: Rc<Protocols>) -> ! {
    loop {
        // After an error, the runtime delays the next attempt.
        let Ok((stream, client)) = listener.accept().await else { continue };
        let Ok(()) = poll_fn(|cx| factory.poll_ready(cx)).await;
        let Ok(routes) = factory.call(client).await;
        protocols.spawn(stream, routes);
    }
}

/// Completes shortly before the deadline of the runtime's shutdown.
async fn cutoff(core: &Core) {
    let deadline = time::Instant::from_core(core.local.shutdown_began().await);
    time::sleep((deadline - time::Instant::now()).mul_f64(REQUESTS_SHARE)).await;
}
