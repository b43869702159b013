//! The commands that a core receives, and the reports that it sends to the main thread.

use super::fatal::ExitError;
use crate::file_io::open_file::{OpenFile, Volume};
use flume::Sender;
use machine::file_io::{FileId, FileReply};
use machine::{Address, BlobEvent, ConnId, CoreId, Instant, LookupError, Metrics, Parcel, Ticket, TimerId};
use std::io;
use std::net::SocketAddr;
use std::os::fd::OwnedFd;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

pub(crate) enum CoreCommand {
    CollectMetrics(MetricsRecipient),
    /// A core's reply to `CollectMetrics`. The number identifies the request.
    CollectedMetrics(u64, CoreId, Metrics),
    /// Pass a termination signal to a service that delays its shutdown.
    TerminationSignal,
    /// Stop accepting, and report when no accept request is in flight. New TLS clients get at most the given time to
    /// send their first request.
    StopAccepting(Duration),
    /// Shut down, and be finished by this deadline.
    ShutDown(Instant),
    /// Replace the deadline of the current shutdown with this earlier deadline, and wait no longer for new TLS clients.
    ShortenShutdown(Instant),
    /// A reload has ended. If it succeeded, the new value is in this core's configuration channel. `requester` is `None` if
    /// SIGHUP caused the reload.
    Reload {
        requester: Option<CoreId>,
        outcome: Result<(), Arc<str>>,
    },
    /// A hot upgrade has begun. Export the service's state.
    Upgrade,
    /// The new process of a hot upgrade failed before it started serving.
    UpgradeAborted,
    /// Stop running turns and exit.
    Stop,
    /// Like `Stop`, but discard unsent output.
    Abandon,
    /// The result of a host name lookup.
    Resolved(Requester, Result<Vec<SocketAddr>, LookupError>),
    /// The result of a blob store request.
    BlobStore(BlobEvent),
    /// The result of blocking work, or its panic.
    WorkDone(Ticket, std::thread::Result<Parcel>),
    /// The result of a request for a file that ran on a thread.
    File(Ticket, io::Result<FileOutcome>),
    /// Make this timer of the service expire now.
    FireTimer(TimerId),
    /// Descriptors are short, so close idle connections.
    ReclaimDescriptors,
    /// A connection that another core accepted on a shared address and passed to this core.
    Accepted(Address, OwnedFd),
}

pub(crate) enum FileOutcome {
    Opened(FileId, PathBuf, OpenFile),
    Contents(Vec<u8>, PathBuf, Option<Volume>),
    Reply(FileReply),
}

/// The recipient of a lookup's result.
#[derive(Clone, Copy)]
pub(crate) enum Requester {
    /// A connection that is being dialled, with its local address, if any, and its deadline.
    Dial(ConnId, Option<SocketAddr>, Instant),
    /// The service, with the ticket that it passed to `Context::resolve`.
    Service(Ticket),
}

#[derive(Clone)]
pub(crate) enum MetricsRecipient {
    /// A thread that is waiting on this channel.
    Thread(Sender<(CoreId, Metrics)>),
    /// A core whose service has called `collect_metrics`, and the number that identifies that request.
    Core(CoreId, u64),
}

pub(crate) enum CoreReport {
    /// The core has started, and all listeners that its service requested are open.
    Started {
        acknowledges_early: bool,
    },
    NotAccepting,
    /// The service has finished, and all its output has been delivered.
    ShutdownComplete,
    /// The core was stopped before its service completed the shutdown.
    Unfinished(CoreId),
    /// The core has exited without saving all acknowledged writes.
    LostWrites(ExitError),
    /// The core's state for the new process of a hot upgrade.
    ExportedState(CoreId, Vec<u8>),
    ReloadRequested(CoreId),
    ShutdownRequested,
    /// The service requested a restart for the given reason, and its core has stopped running turns.
    RestartRequested(String),
    Failed(ExitError),
    Ended,
}

/// Reports that a core's thread has ended, even if it panicked.
pub(crate) struct EndReport(pub(crate) Sender<CoreReport>);

impl Drop for EndReport {
    fn drop(&mut self) {
        let _ = self.0.send(CoreReport::Ended);
    }
}
