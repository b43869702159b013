//! Lends a closure that borrows from this thread's stack to another thread, together with the future that it creates there.

use std::pin::Pin;
use std::sync::mpsc::{self, Receiver, Sender};

/// A closure that may move to another thread, and creates a future that stays there.
pub type Job<'a, A> = Box<dyn FnOnce(A) -> Pin<Box<dyn Future<Output = ()> + 'a>> + Send + 'a>;

struct Loan<A> {
    // The fields are dropped in order, so the lender continues only after the job is gone.
    job: Job<'static, A>,
    lender: Sender<()>,
}

/// Blocks on drop until the loan has ended.
struct Lender(Receiver<()>);

/// Calls `borrower` with a `'static` form of `job`. Then blocks until that job, or the future that it has created, has ended or is dropped.
pub fn lend_job<A: 'static>(job: Job<'_, A>, borrower: impl FnOnce(Job<'static, A>)) {
    let (lender, ended) = mpsc::channel();
    let _lender = Lender(ended);
    // SAFETY: only the lifetime changes. This function neither returns nor unwinds before the loan's sender is dropped, and the loan drops
    // the job and its future before that. If the loan is leaked, this function blocks forever.
    let job = unsafe { std::mem::transmute::<Job<'_, A>, Job<'static, A>>(job) };
    let loan = Loan { job, lender };
    borrower(Box::new(|argument| Box::pin(loan.run(argument))));
}

impl<A> Loan<A> {
    /// At the `await`, a drop or a panic destroys the job's future before the rest of `self`.
    async fn run(self, argument: A) {
        (self.job)(argument).await;
        drop(self.lender);
    }
}

impl Drop for Lender {
    fn drop(&mut self) {
        let _ = self.0.recv();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::future::pending;
    use std::panic::{AssertUnwindSafe, catch_unwind};
    use std::task::{Context, Waker};
    use std::thread;
    use std::time::Duration;

    struct SetsOnDrop<'a>(&'a mut bool);

    impl Drop for SetsOnDrop<'_> {
        fn drop(&mut self) {
            thread::sleep(Duration::from_millis(10));
            *self.0 = true;
        }
    }

    #[test]
    fn even_a_panic_of_the_lender_waits_until_the_borrows_have_ended() {
        let borrowers: [fn(Job<'static, ()>); 3] = [
            drop,
            |job| drop(job(())),
            |job| _ = job(()).as_mut().poll(&mut Context::from_waker(Waker::noop())),
        ];
        for borrower in borrowers {
            let mut is_dropped = false;
            let guard = SetsOnDrop(&mut is_dropped);
            let job: Job<'_, ()> = Box::new(|()| Box::pin(async { drop((guard, pending::<()>().await)) }));
            let lend = AssertUnwindSafe(|| {
                lend_job(job, |job| {
                    thread::spawn(move || borrower(job));
                    panic!("planted");
                });
            });
            assert!(catch_unwind(lend).is_err());
            assert!(is_dropped);
        }
    }
}
