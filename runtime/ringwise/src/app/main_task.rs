//! The main task of an app.

use super::builder::App;
use super::error::HttpError;
use super::handle::Core;
use crate::executor::{Name, Operation, Role, main_task};
use std::sync::Arc;

impl<S: 'static> App<S> {
    /// Runs a task once on core 0, like an `async fn main`. When it returns, the program shuts down. If it fails or panics, the program
    /// exits with its message and status 3, and a simulation fails.
    ///
    /// SIGTERM and Ctrl-C cancel the task, and the process dies of that signal after its graceful shutdown. The task may finish instead if
    /// it uses [`until_shutdown`](crate::task::until_shutdown), or if the program [handles the signal](crate::signal).
    pub fn main(
        mut self,
        task: impl AsyncFn(Core<S>) -> Result<(), HttpError> + Send + Sync + 'static,
    ) -> Self {
        let task = Arc::new(task);
        self.settings.main_tasks += 1;
        self.background(async move |core| {
            let own = core.clone();
            let task = task.clone();
            let outcome = main_task::spawn(&core.local, async move { task(own).await });
            // This background task cannot wait for the outcome, because a shutdown would cancel it.
            let local = core.local.clone();
            core.local.start(Role::Local, Name::SPAWNED, async move {
                match outcome.await.map_err(HttpError::from).flatten() {
                    Ok(()) => {
                        local.process.main_succeeded();
                        local.queue(Operation::ShutDown);
                    }
                    Err(error) => local.clone().start(Role::Work, Name::SPAWNED, async move {
                        // A failure skips the shutdown, which would wait for these writes.
                        main_task::wait_for_background_writes(&local).await;
                        local.queue(Operation::Fail(error.to_string()));
                    }),
                }
            });
            Ok(())
        })
    }
}
