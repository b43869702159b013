//! The node's [arrangement](crate::arrangement) in INFO, in `/metrics` and on the status page.

use crate::arrangement::{Arrangement, Reason};
use machine::Metrics;
use rkyv::{Archive, Deserialize, Serialize};
use serde_json::{Value, json};

const ACTIVE_CORES: &str = "ringwise_dht_active_cores";
const DATA_CORES: &str = "ringwise_dht_data_cores";
const CHANGES: &str = "ringwise_dht_arrangement_changes_total";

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
        into.gauge(ACTIVE_CORES, "cores that hold data or get connections", active_cores.into());
        into.gauge(DATA_CORES, "cores that hold data", data_cores.into());
        into.counter(CHANGES, "times that the node has spread or gathered", self.changes);
        for reason in Reason::ALL {
            let help = "1 for the reason why the node has last spread or gathered";
            into.gauge(reason_metric(reason), help, (reason == self.reason).into());
        }
    }
}

/// Describes the arrangement for the status page, given the metrics of core 0.
pub(super) fn as_json(metrics: &Metrics) -> Value {
    let [active, data, changes] = [ACTIVE_CORES, DATA_CORES, CHANGES].map(|name| metrics.number(name));
    let reason = Reason::ALL.into_iter().find(|reason| metrics.number(&reason_metric(*reason)) == 1);
    json!({ "active_cores": active, "data_cores": data, "changes": changes, "reason": reason.unwrap_or_default().name() })
}

fn reason_metric(reason: Reason) -> String {
    format!("ringwise_dht_arrangement_reason{{reason=\"{}\"}}", reason.name())
}
