//! A task: its future, its waker, its part in a shutdown, and the name under which the log reports it.

use super::group::Group;
use super::run_queue::{Inbox, Woken};
use machine::id::Key;
use reactor::{HeaderWaker, WakeHeader, WakerCell};
use std::fmt::{self, Display};
use std::panic::Location;
use std::pin::Pin;
use std::rc::Rc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

pub(crate) type BoxFuture<T> = Pin<Box<dyn Future<Output = T>>>;

pub(crate) struct Task {
    pub(super) role: Role,
    pub(super) name: Name,
    pub(super) group: Option<Group>,
    pub(super) future: BoxFuture<()>,
    /// It is kept, so that a poll changes no reference count.
    pub(super) waker: HeaderWaker<Header>,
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
    /// Like `Local`, but the task outlives the main task. It is dropped just before the streams close, so its destructor can still write.
    Relay,
}

#[derive(Clone)]
pub(crate) enum Name {
    Fixed(&'static str),
    Shared(Rc<str>),
    /// The place in the program at which the task was spawned.
    SpawnedAt(&'static Location<'static>),
    /// The place in the program at which shards were called, started or stopped.
    CallAt(&'static Location<'static>),
}

/// The part of a task that any thread may use.
pub(super) struct Header {
    inbox: Home,
    /// The task's key on its core. Like `is_grouped`, it is set before the first poll, which publishes both through `is_queued`.
    key: AtomicU64,
    is_grouped: AtomicBool,
    pub(super) is_queued: AtomicBool,
    pub(super) is_aborted: AtomicBool,
}

/// The inbox of a task's core. Setting a `OnceLock` takes two atomic instructions, so it is used only if necessary.
enum Home {
    Known(Arc<Inbox>),
    Later(OnceLock<Arc<Inbox>>),
}

impl Task {
    /// Creates a task without a handle. Its panic is only logged.
    pub(crate) fn new(role: Role, name: Name, future: BoxFuture<()>) -> Self {
        let [cell] = WakerCell::new(Header::new(None), ());
        Self { role, name, group: None, future, waker: cell.into_waker() }
    }

    #[inline]
    pub(crate) fn into_work(self) -> Self {
        Self { role: Role::Work, ..self }
    }

    pub(crate) fn named(mut self, name: Name) -> Self {
        self.name = name;
        self
    }

    #[inline]
    pub(super) fn in_group(mut self, group: Option<Group>) -> Self {
        self.group = group;
        self
    }

    #[inline]
    pub(super) fn header(&self) -> &Header {
        self.waker.header()
    }
}

impl Name {
    pub(crate) const BACKGROUND: Self = Self::Fixed("a background task");
    pub(crate) const SPAWNED: Self = Self::Fixed("a spawned task");
    pub(crate) const STREAM: Self = Self::Fixed("the handler of a stream");

    #[track_caller]
    #[inline]
    pub(crate) fn of_caller() -> Self {
        Self::SpawnedAt(Location::caller())
    }
}

impl Display for Name {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Fixed(name) => f.write_str(name),
            Self::Shared(name) => f.write_str(name),
            Self::SpawnedAt(place) | Self::CallAt(place) if let Some(module) = library_module(place) => {
                write!(f, "a task of the runtime ({module})")
            }
            Self::SpawnedAt(place) => write!(f, "the task spawned at {place}"),
            Self::CallAt(place) => write!(f, "the call of a shard at {place}"),
        }
    }
}

/// Returns the module of this library that contains a place, such as `fs`. A line of the library would not help the reader of a report.
fn library_module(place: &Location<'static>) -> Option<&'static str> {
    let sources = file!().strip_suffix("executor/task.rs")?;
    place.file().strip_prefix(sources)?.split(['/', '.']).next()
}

impl Header {
    /// A new task counts as queued, because its first poll needs no wake-up.
    #[inline]
    pub(super) fn new(inbox: Option<Arc<Inbox>>) -> Self {
        Self {
            inbox: inbox.map_or(Home::Later(OnceLock::new()), Home::Known),
            key: AtomicU64::new(0),
            is_grouped: AtomicBool::new(false),
            is_queued: AtomicBool::new(true),
            is_aborted: AtomicBool::new(false),
        }
    }

    /// Records where the task runs, and returns its entry for the queue.
    #[inline]
    pub(super) fn place(&self, inbox: &Arc<Inbox>, key: Key, is_grouped: bool) -> Woken {
        if let Home::Later(home) = &self.inbox {
            assert!(home.set(inbox.clone()).is_ok(), "a task is spawned only once");
        }
        self.key.store(key.to_bits(), Ordering::Relaxed);
        self.is_grouped.store(is_grouped, Ordering::Relaxed);
        self.entry()
    }

    #[inline]
    fn entry(&self) -> Woken {
        let key = Key::from_bits(self.key.load(Ordering::Relaxed));
        if self.is_grouped.load(Ordering::Relaxed) { Woken::Grouped(key) } else { Woken::Task(key) }
    }
}

impl Drop for Header {
    #[inline]
    fn drop(&mut self) {
        if let Home::Known(inbox) = std::mem::replace(&mut self.inbox, Home::Later(OnceLock::new())) {
            inbox.release();
        }
    }
}

impl WakeHeader for Header {
    #[inline]
    fn wake(&self) {
        if !self.is_queued.swap(true, Ordering::AcqRel) {
            let inbox = match &self.inbox {
                Home::Known(inbox) => inbox,
                Home::Later(home) => home.get().expect("only a task that has been polled is not queued"),
            };
            inbox.wake(self.entry());
        }
    }
}

/// Control characters are replaced by spaces, because the error may contain text from a client, who could otherwise forge log lines.
pub(crate) fn log_failure(task: impl Display, error: impl Display) {
    let error = error.to_string().replace(char::is_control, " ");
    crate::logger::report_failure(log::Level::Error, module_path!(), format_args!("{task} failed: {error}"));
}
