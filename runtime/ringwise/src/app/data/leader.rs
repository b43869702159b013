//! Runs a task on the leader only.

use crate::app::error::HttpError;
use crate::app::handle::Core;
use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::task::Poll;

/// Starts `task` whenever this node becomes the leader, and drops it when that leadership ends. Returns when the task has ended by itself.
pub(in crate::app) async fn while_leader<S: 'static>(
    core: Core<S>,
    task: &impl AsyncFn(Core<S>) -> Result<(), HttpError>,
) -> Result<(), HttpError> {
    loop {
        let (is_leader, mut changed) = core.leadership();
        if !is_leader && core.data().is_replicated {
            changed.await;
            continue;
        }
        let mut running = pin!(task(core.clone()));
        let ended = poll_fn(|cx| match Pin::new(&mut changed).poll(cx) {
            Poll::Ready(()) => Poll::Ready(None),
            Poll::Pending => running.as_mut().poll(cx).map(Some),
        });
        if let Some(result) = ended.await {
            return result;
        }
    }
}
