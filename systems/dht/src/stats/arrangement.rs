//! The node's [arrangement](crate::arrangement) in INFO and `/metrics`.

use crate::arrangement::{Arrangement, Reason};
use machine::Metrics;
use rkyv::{Archive, Deserialize, Serialize};

#[derive(Archive, Serialize, Deserialize, Clone, Copy, Debug, PartialEq, Eq)]
pub struct ArrangementStats {
    pub(crate) arrangement: Arrangement,
    /// The number of changes since start-up, and the reason for the last one.
    pub(crate) changes: u64,
    pub(crate) reason: Reason,
}

impl ArrangementStats {
    pub(super) fn info_fields(&self) -> [(&'static str, String); 5] {
        [
            ("arrangement", self.arrangement.name().to_owned()),
            ("active_cores", self.arrangement.active_cores.to_string()),
            ("data_cores", self.arrangement.data_cores.to_string()),
            ("arrangement_changes", self.changes.to_string()),
            ("arrangement_reason", self.reason.name().to_owned()),
        ]
    }

    pub(super) fn write_metrics(&self, into: &mut Metrics) {
        let Arrangement { active_cores, data_cores, .. } = self.arrangement;
        into.gauge(
            "ringwise_dht_active_cores",
            "cores that hold data or get connections",
            active_cores.into(),
        );
        into.gauge("ringwise_dht_data_cores", "cores that hold data", data_cores.into());
        into.counter(
            "ringwise_dht_arrangement_changes_total",
            "times that the node has spread or gathered",
            self.changes,
        );
        for reason in Reason::ALL {
            let help = "1 for the reason why the node has last spread or gathered";
            into.gauge(reason_metric(reason), help, (reason == self.reason).into());
        }
    }
}

pub(super) fn reason_metric(reason: Reason) -> String {
    format!("ringwise_dht_arrangement_reason{{reason=\"{}\"}}", reason.name())
}
