//! A task: its future, its part in a shutdown, and the name under which the log reports it.

use super::group::Group;
use super::inbox::Woken;
use machine::id::Key;
use std::fmt::{self, Display};
use std::panic::Location;
use std::pin::Pin;
use std::rc::Rc;

pub(crate) type BoxFuture<T> = Pin<Box<dyn Future<Output = T>>>;

pub(crate) struct Task {
    pub(super) role: Role,
    pub(super) name: Name,
    pub(super) group: Option<Group>,
    pub(super) future: BoxFuture<()>,
    /// Whether its last poll was short. It is `None` before the first.
    pub(super) was_quick: Option<bool>,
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

impl Task {
    /// Creates a task without a handle. Its panic is only logged.
    #[inline]
    pub(crate) fn new(role: Role, name: Name, future: BoxFuture<()>) -> Self {
        Self { role, name, group: None, future, was_quick: None }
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

    /// Returns the task's entry for the run queue.
    #[inline]
    pub(super) fn entry(&self, key: Key) -> Woken {
        if self.group.is_some() { Woken::Grouped(key.to_bits()) } else { Woken::Task(key.to_bits()) }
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

/// Control characters are replaced by spaces, because the error may contain text from a client, who could otherwise forge log lines.
pub(crate) fn log_failure(task: impl Display, error: impl Display) {
    let error = error.to_string().replace(char::is_control, " ");
    crate::logger::report_failure(log::Level::Error, module_path!(), format_args!("{task} failed: {error}"));
}
