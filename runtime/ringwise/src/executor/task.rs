//! A task: its future, its waker, its part in a shutdown, and the name under which the log reports it.

use super::run_queue::{Inbox, Woken};
use machine::id::Key;
use reactor::{WakeHeader, WakerCell};
use std::fmt::{self, Display};
use std::pin::Pin;
use std::rc::Rc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::task::Waker;

pub(crate) type BoxFuture<T> = Pin<Box<dyn Future<Output = T>>>;

pub(crate) struct Task {
    pub(super) role: Role,
    pub(super) name: Name,
    pub(super) future: BoxFuture<()>,
    pub(super) header: Arc<dyn AsRef<Header>>,
    /// Refers to `header`. It is kept, so that a poll changes no reference count.
    pub(super) waker: Waker,
}

/// How a shutdown treats a task.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Role {
    /// The shutdown waits for the task.
    Work,
    /// The task runs during the shutdown, but does not delay it.
    Local,
    /// The start of the shutdown cancels the task.
    Background,
    /// The background write of a file. It is never cancelled, and the file queue decides whether a shutdown waits for it.
    FileWrite,
    /// Like `Local`, but the task is dropped just before the streams close, so its destructor can still write.
    Relay,
}

#[derive(Clone)]
pub(crate) enum Name {
    Fixed(&'static str),
    Shared(Rc<str>),
}

/// The part of a task that any thread may use.
pub(super) struct Header {
    /// The queue of the task's core, and the task's key there. It is set before the first poll.
    pub(super) place: OnceLock<(Arc<Inbox>, Key)>,
    pub(super) is_queued: AtomicBool,
    pub(super) is_aborted: AtomicBool,
}

impl Task {
    /// Creates a task without a handle. Its panic is only logged.
    pub(crate) fn new(role: Role, name: Name, future: BoxFuture<()>) -> Self {
        let cell = WakerCell::new(Header::new(), ());
        Self { role, name, future, header: cell.share_header(), waker: cell.waker() }
    }

    #[inline]
    pub(super) fn header(&self) -> &Header {
        (*self.header).as_ref()
    }
}

impl Name {
    pub(crate) const BACKGROUND: Self = Self::Fixed("a background task");
    pub(crate) const SPAWNED: Self = Self::Fixed("a spawned task");
    pub(crate) const STREAM: Self = Self::Fixed("the handler of a stream");
}

impl Display for Name {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Fixed(name) => name,
            Self::Shared(name) => name,
        })
    }
}

impl Header {
    /// A new task counts as queued, because its first poll needs no wake-up.
    #[inline]
    pub(super) const fn new() -> Self {
        Self { place: OnceLock::new(), is_queued: AtomicBool::new(true), is_aborted: AtomicBool::new(false) }
    }
}

impl WakeHeader for Header {
    #[inline]
    fn wake(&self) {
        if !self.is_queued.swap(true, Ordering::AcqRel) {
            let (inbox, key) = self.place.get().expect("only a task that has been polled is not queued");
            inbox.wake(Woken::Task(*key));
        }
    }
}

/// Control characters are replaced by spaces, because the error may contain text from a client, who could otherwise forge log lines.
pub(crate) fn log_failure(task: impl Display, error: impl Display) {
    let error = error.to_string().replace(char::is_control, " ");
    crate::logger::report_failure(log::Level::Error, module_path!(), format_args!("{task} failed: {error}"));
}
