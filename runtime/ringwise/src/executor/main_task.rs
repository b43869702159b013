//! Main tasks, whose end shuts the cores down.

use super::join_handle::{self, Completion, JoinHandle};
use super::local_core::{LocalCore, Operation};
use super::oneshot;
use super::parked::Parked;
use super::setup::Setup;
use super::task::{Name, Role};
use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::task::Poll;

/// Makes a future the main task. Core 0 must run on the calling thread, and the future must not panic.
///
/// With `is_alone`, the local tasks end together with it. Otherwise, other tasks may need them, as a handler needs the connection of a
/// database client.
pub(crate) fn set<F: Future<Output = ()> + 'static>(setup: &mut Setup, main: F, is_alone: bool) {
    let parked = Parked::new(main);
    setup.first_task = Some(Arc::new(move || {
        let main = parked.take().and_then(|main| main.downcast::<F>().ok());
        let main = Box::into_pin(main.expect("core 0 runs on the thread that has parked the future"));
        Box::pin(run(main, is_alone))
    }));
}

/// Runs a main task, and then shuts the cores down. See [`set`] for `is_alone`.
pub(crate) async fn run(main: impl Future<Output = ()> + 'static, is_alone: bool) {
    let core = LocalCore::current();
    let _ = spawn(&core, main).await;
    if is_alone {
        end_local_tasks(&core).await;
    }
    core.queue(Operation::ShutDown);
}

pub(crate) fn spawn<T: 'static>(core: &LocalCore, main: impl Future<Output = T> + 'static) -> JoinHandle<T> {
    let (sender, ended) = oneshot::channel();
    let board = core.process.board().clone();
    core.process.begin_main();
    let (completion, handle) = join_handle::channel();
    let task = completion.into_task(async move {
        let mut main = pin!(main);
        // The task must not take the streams that the shutdown has closed for the end of its input.
        let output =
            poll_fn(|cx| if board.is_closed() { Poll::Pending } else { main.as_mut().poll(cx) }).await;
        sender.send(());
        output
    });
    core.queue(Operation::Spawn(task.named(Name::Fixed("the main task"))));
    // A program that handles the signal probably passes it on to its main task, so the shutdown waits for that task.
    core.start(Role::Local, Name::Fixed("the runtime's wait for a shutdown"), async move {
        let core = LocalCore::current();
        core.wait_for_shutdown().await;
        if core.process.handles_termination() {
            ended.await;
        }
    });
    handle
}

/// Waits for the writes that files on any core have accepted.
pub(crate) async fn wait_for_background_writes(core: &LocalCore) {
    ask_all_cores(core, |there, done| {
        let files = there.files.clone();
        there
            .queue(Operation::Spawn(done.into_task(async move { files.wait_for_background_writes().await })));
    })
    .await;
}

/// Drops the local tasks of all cores, and waits for their blocking closures. The timeout of a shutdown would cut a long closure short.
///
/// It does nothing if any core has work, which may need those tasks. The cores are asked twice, because work can move between them.
async fn end_local_tasks(core: &LocalCore) {
    let check = || ask_all_cores(core, |there, done| there.queue(Operation::CheckLocalTasks(done)));
    let first = check().await;
    if !first.contains(&Some(None)) && first == check().await {
        ask_all_cores(core, |there, done| there.queue(Operation::EndLocalTasks(done))).await;
    }
}

/// Returns the answer of each core, or `None` for a core that has dropped its completion.
async fn ask_all_cores<T: Send + 'static>(
    core: &LocalCore,
    ask: fn(&LocalCore, Completion<T>),
) -> Vec<Option<T>> {
    let answers = core.shard.all_cores().map(|each| {
        let (done, answer) = join_handle::channel();
        core.run_on(each, move |there| ask(there, done));
        async { answer.await.ok() }
    });
    join_handle::await_each(answers.collect()).await
}
