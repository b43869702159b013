//! The future of `block_on` or of a test, which ends its app.

use super::builder::App;
use super::handle::{Core, Operation};
use super::parked::Parked;

impl<S: 'static> App<S> {
    /// Adds a task for core 0, which must run on the calling thread. When the task ends, the app drops its local tasks and shuts down.
    pub(crate) fn with_main_future<F: Future<Output = ()> + 'static>(self, main: F) -> Self {
        let parked = Parked::new(main);
        self.background(async move |core| {
            if let Some(main) = parked.take() {
                let main = main.downcast::<F>().expect("this type was parked");
                core.start_task(async {
                    Box::into_pin(main).await;
                    end(&Core::current());
                });
            }
            Ok(())
        })
    }
}

fn end(core: &Core) {
    for each in core.shard().all_cores() {
        core.run_on(each, |there| there.queue(Operation::EndLocalTasks));
    }
    core.queue(Operation::ShutDown);
}
