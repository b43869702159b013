//! State that only the first core, the *coordinator*, keeps. It records which cores have tasks to balance, and which have
//! not confirmed a network change yet. It also stores the reports of recent waves, so that a newly opened web page can show them.

use crate::message::ReplyTo;
use crate::wave::WaveId;
use core::time::Duration;
use machine::{CoreId, Instant, Metrics};
use std::collections::{BTreeSet, VecDeque};

/// This many reports of balancing waves are kept, and as many of other waves.
const REPORTS_MAX: usize = 64;

/// How long the response to a change waits for confirmations, unless the edge timeout is longer. A stopped process sends none. The
/// value must be well above the time that the process of a new or revived unit needs to start.
pub(super) const CONFIRMATION_TIMEOUT: Duration = Duration::from_secs(5);

/// A request whose change some cores have not confirmed yet.
#[derive(Debug)]
pub(super) struct Unconfirmed {
    pub(super) request: ReplyTo,
    pub(super) cores: BTreeSet<CoreId>,
    /// When the request is answered without the confirmations of `cores`.
    pub(super) until: Instant,
}

/// The state of the coordinator; on other cores it stays empty.
#[derive(Debug, Default)]
pub(super) struct Coordinator {
    with_tasks: BTreeSet<CoreId>,
    /// Oldest first, which is also the order of the deadlines.
    unconfirmed: VecDeque<Unconfirmed>,
    /// The reports as JSON, oldest first, each with whether its wave was periodic.
    reports: Vec<(String, bool)>,
    finished: u64,
    violated: u64,
}

impl Coordinator {
    /// Records whether a core's units have tasks.
    pub(super) fn set_has_tasks(&mut self, core: CoreId, has_tasks: bool) {
        if has_tasks {
            self.with_tasks.insert(core);
        } else {
            self.with_tasks.remove(&core);
        }
    }

    pub(super) fn has_tasks(&self) -> bool {
        !self.with_tasks.is_empty()
    }

    /// Records that a request waits for the confirmations of its change.
    pub(super) fn await_confirmations(&mut self, change: Unconfirmed) {
        self.unconfirmed.push_back(change);
    }

    /// Returns when [`take_expired`](Self::take_expired) must be called next.
    pub(super) fn next_due(&self) -> Option<Instant> {
        self.unconfirmed.front().map(|change| change.until)
    }

    /// Takes the oldest request if its deadline has passed. Later confirmations of its change are ignored.
    pub(super) fn take_expired(&mut self, now: Instant) -> Option<Unconfirmed> {
        self.next_due().filter(|until| *until <= now)?;
        self.unconfirmed.pop_front()
    }

    /// Records that `core` has applied the change of `request`. Returns true if it was the last core to do so.
    pub(super) fn confirm(&mut self, request: ReplyTo, core: CoreId) -> bool {
        let Some(index) = self.unconfirmed.iter().position(|change| change.request == request) else {
            return false;
        };
        let waiting = &mut self.unconfirmed[index].cores;
        waiting.remove(&core);
        let is_last = waiting.is_empty();
        if is_last {
            self.unconfirmed.remove(index);
        }
        is_last
    }

    /// Stores the report of a finished wave.
    pub(super) fn add_report(&mut self, report: String, is_violated: bool, is_periodic: bool) {
        self.finished += 1;
        self.violated += u64::from(is_violated);
        self.reports.push((report, is_periodic));
        let mut similar = (0..self.reports.len()).rev().filter(|index| self.reports[*index].1 == is_periodic);
        if let Some(oldest) = similar.nth(REPORTS_MAX) {
            self.reports.remove(oldest);
        }
    }

    /// Returns the reports as comma-separated JSON objects, without the enclosing `[` and `]`. If `of` is given, only that wave's
    /// report is included.
    pub(super) fn reports(&self, of: Option<WaveId>) -> String {
        let begin = of.map_or(String::new(), |wave| format!("{{\"wave\":\"{wave}\","));
        let reports =
            self.reports.iter().map(|(report, _)| &**report).filter(|report| report.starts_with(&begin));
        reports.collect::<Vec<&str>>().join(",")
    }

    /// Discards the reports when the network is replaced.
    pub(super) fn forget_reports(&mut self) {
        self.reports.clear();
    }

    pub(super) fn metrics(&self, into: &mut Metrics) {
        into.counter("waves_over_total", "finished waves", self.finished);
        into.counter(
            "waves_broken_total",
            "waves that violated a correctness property of their algorithm",
            self.violated,
        );
    }
}
