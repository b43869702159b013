//! Reports the followers' progress to the cores that have clients in WAIT. A core gets one report for each request, so the reports cost
//! nothing while no client waits.

use super::Replica;
use crate::message::{DhtContext, FromSequencer, Message, Progress};

impl Replica {
    /// Sends a report to each core that has requested one, if the progress has changed since that core's last report.
    pub(super) fn report_progress(&mut self, cx: &mut impl DhtContext) {
        // The commit index of a new leader includes all earlier writes only after `leadership` is set.
        if self.progress_requests.is_empty() || self.leadership.is_none() {
            return;
        }
        let followers = self.group.progress().into_iter().map(|(_, index)| index).collect();
        let progress = Progress { committed: self.group.committed(), followers };
        for (core, _) in self.progress_requests.extract_if(.., |_, known| *known != Some(progress.sum())) {
            cx.send_to_core(core, Message::FromSequencer(FromSequencer::Progress(progress.clone())));
        }
    }
}
