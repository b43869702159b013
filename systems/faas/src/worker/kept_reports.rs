//! The worker's reports on its tasks, which are kept until the service acknowledges them. The worker may have to send them again after it
//! reconnects.
//!
//! The total size of the reports is bounded, because the service assigns no tasks to a worker that has too many unacknowledged results.

use crate::dispatch::protocol::{AttemptEnd, FailureKind, FrameSender, Report, ReportFrame, Session};
use crate::uuid::Uuid;
use machine::blob::BLOB_MIN;
use machine::{Blob, ConnId, Context};
use std::collections::BTreeMap;

/// The large data of a result, with the hash of each piece.
pub(super) type ResultData = Vec<([u8; 32], Blob)>;

#[derive(Debug)]
pub(super) struct KeptReport {
    frame: Blob,
    data: ResultData,
    /// Whether the report has the task's result, rather than handing the task back to the service or confirming its cancellation.
    is_result: bool,
    is_sent: bool,
}

impl KeptReport {
    pub(super) fn new(session: Session, report: &Report<'_>, data: ResultData) -> Self {
        let mut bytes = Vec::new();
        let mut frame = ReportFrame::begin(&mut bytes, session);
        frame.push(report);
        frame.end();
        let is_result = match report.end {
            AttemptEnd::Completed(_) => true,
            AttemptEnd::Failed { kind, .. } => kind != FailureKind::Cancelled,
            AttemptEnd::Returned { .. } => false,
        };
        Self { frame: Blob::from(bytes), data, is_result, is_sent: false }
    }

    pub(super) fn set_session(&mut self, session: Session) {
        let mut frame = self.frame.to_vec();
        ReportFrame::set_session(&mut frame, session);
        self.frame = Blob::from(frame);
    }

    /// Sends the report's data, and then the report. A small report without data is written at once, ahead of any long transfers that are
    /// in progress.
    pub(super) fn send(&mut self, conn: ConnId, sender: &mut FrameSender, cx: &mut impl Context) {
        self.is_sent = true;
        if self.frame.len() < BLOB_MIN && self.data.is_empty() {
            return cx.write(conn, &self.frame);
        }
        for (id, bytes) in &self.data {
            sender.send_data(conn, *id, bytes.clone(), cx);
        }
        sender.send_blob(conn, self.frame.clone(), cx);
    }
}

/// The reports, by task and attempt number.
#[derive(Debug, Default)]
pub(super) struct KeptReports {
    reports: BTreeMap<(Uuid, u32), KeptReport>,
    frame_bytes: usize,
}

impl KeptReports {
    pub(super) fn insert(&mut self, attempt: (Uuid, u32), report: KeptReport) {
        self.frame_bytes += report.frame.len();
        self.frame_bytes -= self.reports.insert(attempt, report).map_or(0, |old| old.frame.len());
    }

    pub(super) fn remove(&mut self, attempt: (Uuid, u32)) -> Option<KeptReport> {
        self.reports.remove(&attempt).inspect(|report| self.frame_bytes -= report.frame.len())
    }

    /// Drops the reports that must not be sent twice. These are the reports that return a task or confirm a cancellation. Repeating such a
    /// report could end an attempt that is still wanted: the service reuses the attempt number of a returned task, and a crash of the
    /// service can undo a cancellation.
    pub(super) fn on_session_end(&mut self) {
        self.reports.retain(|_, report| report.is_result || !report.is_sent);
        self.frame_bytes = self.reports.values().map(|report| report.frame.len()).sum();
    }

    pub(super) fn attempts(&self) -> impl Iterator<Item = (Uuid, u32)> {
        self.reports.keys().copied()
    }

    /// Returns the tasks whose results the service has not acknowledged.
    pub(super) fn finished_tasks(&self) -> impl Iterator<Item = Uuid> {
        self.reports.iter().filter(|(_, report)| report.is_result).map(|((task, _), _)| *task)
    }

    pub(super) fn len(&self) -> usize {
        self.reports.len()
    }

    /// Returns the size of the reports without their large data.
    pub(super) fn frame_bytes(&self) -> usize {
        self.frame_bytes
    }
}
