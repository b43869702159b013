//! Main tasks, which end their app: those of `App::main`, and the future of `block_on` or of a test.

use super::builder::App;
use super::error::HttpError;
use super::handle::{Core, Operation, await_each};
use super::join::JoinHandle;
use super::oneshot;
use super::parked::Parked;
use crate::join_handle::{self, Completion};
use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::task::Poll;

impl<S: 'static> App<S> {
    /// Runs a task once on core 0, like an `async fn main`. When it returns, the program shuts down. If it fails or panics, the program
    /// exits with its message and status 3, and a simulation fails.
    ///
    /// SIGTERM and Ctrl-C cancel the task, and the process dies of that signal after its graceful shutdown. The task may finish instead if
    /// it uses [`Core::until_shutdown`], or if the program [handles the signal](crate::signal).
    pub fn main(
        mut self,
        task: impl AsyncFn(Core<S>) -> Result<(), HttpError> + Send + Sync + 'static,
    ) -> Self {
        let task = Arc::new(task);
        self.settings.main_tasks += 1;
        self.background(async move |core| {
            let own = core.clone();
            let task = task.clone();
            let outcome = spawn_main(core.cast(), async move { task(own).await });
            // This background task cannot wait for the outcome, because a shutdown would cancel it.
            core.clone().start_task(async move {
                match outcome.await.map_err(HttpError::from).flatten() {
                    Ok(()) => {
                        core.process().main_succeeded();
                        core.request_shutdown();
                    }
                    Err(error) => core.clone().spawn(async move {
                        // A failure skips the shutdown, which would wait for these writes.
                        wait_for_background_writes(&core.cast()).await;
                        core.fail(error.to_string());
                        Ok(())
                    }),
                }
            });
            Ok(())
        })
    }

    /// Adds a task for core 0, which must run on the calling thread. When the task ends, the app shuts down.
    pub(crate) fn with_main_future<F: Future<Output = ()> + 'static>(self, main: F) -> Self {
        let parked = Parked::new(main);
        // Handlers and background tasks may need a local task, such as the connection of a database client.
        let is_alone = self.settings.listeners.is_empty() && self.background.is_empty();
        self.background(async move |core| {
            if let Some(main) = parked.take() {
                let main = main.downcast::<F>().expect("this type was parked");
                spawn_main(core.cast(), Box::into_pin(main)).await?;
                if is_alone {
                    end_local_tasks(&core.cast()).await;
                }
                core.request_shutdown();
            }
            Ok(())
        })
    }
}

fn spawn_main<T: 'static>(core: Core, main: impl Future<Output = T> + 'static) -> JoinHandle<T> {
    let (sender, ended) = oneshot::channel();
    let own = core.clone();
    core.process().begin_main();
    let handle = core.spawn_local(async move {
        let mut main = pin!(main);
        // The task must not take the streams that the shutdown has closed for the end of its input.
        let output =
            poll_fn(
                |cx| if own.process().board().is_closed() { Poll::Pending } else { main.as_mut().poll(cx) },
            )
            .await;
        sender.send(());
        output
    });
    // A program that handles the signal probably passes it on to its main task, so the shutdown waits for that task.
    core.clone().start_task(async move {
        core.shutdown_began().await;
        if core.process().handles_termination() {
            ended.await;
        }
    });
    handle
}

/// Waits for the writes that files on any core have accepted.
async fn wait_for_background_writes(core: &Core) {
    ask_all_cores(core, |there, done| {
        let files = there.file_queue().clone();
        there.start_task(done.run(Box::pin(async move { files.wait_for_background_writes().await })));
    })
    .await;
}

/// Drops the local tasks of all cores, and waits for their blocking closures. The timeout of a shutdown would cut a long closure short.
///
/// It does nothing if any core has work, which may need those tasks. The cores are asked twice, because work can move between them.
async fn end_local_tasks(core: &Core) {
    let check = || ask_all_cores(core, |there, done| there.queue(Operation::CheckLocalTasks(done)));
    let first = check().await;
    if !first.contains(&Some(None)) && first == check().await {
        ask_all_cores(core, |there, done| there.queue(Operation::EndLocalTasks(done))).await;
    }
}

/// Returns the answer of each core, or `None` for a core that has dropped its completion.
async fn ask_all_cores<T: Send + 'static>(core: &Core, ask: fn(&Core, Completion<T>)) -> Vec<Option<T>> {
    let answers = core.shard().all_cores().map(|each| {
        let (done, answer) = join_handle::channel();
        core.run_on(each, move |there| ask(there, done));
        async { answer.await.ok() }
    });
    await_each(answers.collect()).await
}
