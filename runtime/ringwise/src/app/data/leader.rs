//! Runs a task on the leader only.

use crate::app::error::HttpError;
use crate::app::handle::Core;
use std::future::poll_fn;
use std::pin::pin;
use std::task::Poll;
use std::time::Duration;

/// The interval at which a follower checks whether it has become the leader.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// Starts `task` whenever this node becomes the leader, until the task ends. The task is dropped instead of being polled on a follower.
pub(in crate::app) async fn while_leader<S: 'static>(
    core: Core<S>,
    task: &impl AsyncFn(Core<S>) -> Result<(), HttpError>,
) -> Result<(), HttpError> {
    let is_leader = || core.is_leader() || !core.data().is_replicated;
    loop {
        while !is_leader() {
            core.sleep(CHECK_INTERVAL).await;
        }
        let mut running = pin!(task(core.clone()));
        let poll = |cx: &mut std::task::Context<'_>| {
            if is_leader() { running.as_mut().poll(cx).map(Some) } else { Poll::Ready(None) }
        };
        if let Some(result) = poll_fn(poll).await {
            return result;
        }
    }
}
