//! Reports the followers' progress to the cores that have clients in WAIT. A core gets one report for each request, so the reports cost
//! nothing while no client waits.

use super::Raft;
use crate::message::{DhtContext, FromSequencer, Message, Progress};
use machine::CoreId;
use std::collections::BTreeMap;

#[derive(Debug, Default)]
pub(super) struct ProgressRequests {
    /// The cores that wait for a report, each with the `Progress::sum` of the last report that the core received.
    pub(super) waiting: BTreeMap<CoreId, Option<u64>>,
}

impl ProgressRequests {
    /// Sends a report to each core that has requested one, if the progress has changed since that core's last report.
    pub(super) fn answer(&mut self, raft: &Raft, cx: &mut impl DhtContext) {
        // The commit index of a new leader includes all earlier writes only after `leadership` is set.
        if self.waiting.is_empty() || raft.leadership().is_none() {
            return;
        }
        let followers = raft.group.progress().into_iter().map(|(_, index)| index).collect();
        let progress = Progress { committed: raft.group.committed(), followers };
        for (core, _) in self.waiting.extract_if(.., |_, known| *known != Some(progress.sum())) {
            cx.send_to_core(core, Message::FromSequencer(FromSequencer::Progress(progress.clone())));
        }
    }
}
