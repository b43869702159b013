//! What reaches a core from outside of all cores, and what a core reports there.

use super::fatal::ExitError;
use flume::Sender;
use machine::{BlobEvent, ConnId, CoreId, Instant, Metrics, Ticket};
use std::io;
use std::net::SocketAddr;
use std::os::fd::OwnedFd;
use std::sync::Arc;

pub(crate) enum CoreCommand {
    CollectMetrics(MetricsRecipient),
    /// The metrics of a core, for this core's collection of that number.
    CollectedMetrics(u64, CoreId, Metrics),
    /// Accept nothing more, and report when nothing that was accepted is on its way.
    StopAccepting,
    /// Finish by then.
    ShutDown(Instant),
    /// The shutdown at hand is over by then.
    ShortenShutdown(Instant),
    /// The configuration was read again: take the next one from this core's channel.
    Reload,
    ReloadFailed(Arc<str>),
    /// Another process is to take over: report what it needs to know.
    Upgrade,
    /// It did not come to serve.
    UpgradeAborted,
    /// Every core is finished: end.
    Stop,
    /// A name was looked up.
    Resolved(Requester, io::Result<Vec<SocketAddr>>),
    /// A request of the blob store was carried out.
    BlobStore(BlobEvent),
    /// Another core accepted this for us, at an address we share.
    Accepted(SocketAddr, OwnedFd),
}

/// For whom a name is looked up.
#[derive(Clone, Copy)]
pub(crate) enum Requester {
    /// A connection that is dialled, with its local address, if any, and its deadline.
    Dial(ConnId, Option<SocketAddr>, Instant),
    /// The service, with its ticket.
    Service(Ticket),
}

#[derive(Clone)]
pub(crate) enum MetricsRecipient {
    /// A thread, which waits.
    Thread(Sender<(CoreId, Metrics)>),
    /// A core, for its collection of that number.
    Core(CoreId, u64),
}

pub(crate) enum CoreReport {
    /// It has started, and so have all listeners it asked for.
    Started,
    NotAccepting,
    /// Its service is done, and everything that was written is delivered.
    ShutdownComplete,
    /// It was to shut down and was stopped before its service was done.
    Unfinished(CoreId),
    /// What a process that takes over must know of it.
    ExportedState(CoreId, Vec<u8>),
    ReloadRequested,
    Failed(ExitError),
    Ended,
}

/// Reports the end of a core's thread, also by a panic.
pub(crate) struct EndReport(pub(crate) Sender<CoreReport>);

impl Drop for EndReport {
    fn drop(&mut self) {
        let _ = self.0.send(CoreReport::Ended);
    }
}
