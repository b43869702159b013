//! The reply to `REPLICATION STATUS` and to `/replication`. The `dht cluster` command of another release may read this reply, so its fields
//! must never be renamed or removed.

use crate::membership::view::{MemberView, Standing, View};
use serde_json::json;

impl View {
    pub(crate) fn status_json(&self) -> String {
        let member = |member: &MemberView| {
            json!({
                "node": member.node,
                "address": member.endpoint.to_string(),
                "tls_address": member.tls_address.port.map(|_| member.tls_endpoint().to_string()),
                "link_port": member.endpoint.link_port,
                "role": match member.standing {
                    Standing::Voter if self.leader == Some(member.node) => "leader",
                    Standing::Voter => "follower",
                    Standing::Learner => "learner",
                    Standing::Leaving => "leaving",
                },
                "reachable": member.is_reachable,
                "disk_full": member.is_disk_full,
                "disk_hung": member.is_disk_hung,
                "slow_disk_ms": member.slow_disk_ms,
                "clock_error_seconds": member.clock_error_seconds,
                "syncing": member.is_syncing,
                "diverged": member.has_diverged,
                "unlinked": member.unlinked,
                "data_differs": member.has_different_data,
                "different_options": member.different_options,
                "index": member.index,
                "snapshot_bytes": member.snapshot_bytes,
            })
        };
        let status = json!({
            // Many JSON parsers would round a 64-bit number, so the ID is sent as a string.
            "cluster": format!("{:016x}", self.cluster),
            "node": self.node,
            "leader": self.leader,
            "term": self.term,
            "elections": self.elections,
            "committed": self.committed,
            "snapshot_transfers": self.transfers,
            "problem": self.reachable_leader().is_none().then(|| self.explain_missing_leader()),
            "members": self.members.iter().map(member).collect::<Vec<_>>(),
        });
        status.to_string()
    }
}
