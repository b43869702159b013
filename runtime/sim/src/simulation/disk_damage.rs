//! Truncates and deletes the files of a node that is down. As in the reactor, a node whose log is short of its watermark does not start.

use super::Simulation;
use crate::disk::DiskDamage;
use machine::{NodeId, Service};

/// Each specific kind of damage, with its name in the trace and the counts.
const KINDS: [(DiskDamage, &str); 3] = [
    (DiskDamage::TruncatedLog, "log truncated"),
    (DiskDamage::MissingLog, "log deleted"),
    (DiskDamage::MissingSnapshot, "snapshot deleted"),
];

impl<S: Service> Simulation<S> {
    /// Damages a file of a random core of a node that is down. Returns `false`, and changes nothing, if no such file holds data.
    ///
    /// The node then refuses to start until its disk is [wiped](Self::wipe_disk) or [restored](Self::restore_disk). Each refusal counts as
    /// a call of `Context::fail`; see [`allow_failures`](Self::allow_failures). Damage that the real runtime cannot detect is not simulated.
    ///
    /// # Panics
    /// If the node is running.
    #[must_use = "the node may have no such file"]
    pub fn damage_disk(&mut self, node: NodeId, damage: DiskDamage) -> bool {
        assert!(!self.node(node).alive, "the disk of a running node cannot be damaged");
        let logs = &mut self.nodes[usize::from(node.0)].kept;
        let kinds = KINDS.into_iter().filter(|(kind, _)| damage == *kind || damage == DiskDamage::Any);
        let choices: Vec<_> = kinds
            .flat_map(|(kind, name)| (0..logs.len()).map(move |core| (core, kind, name)))
            .filter(|(core, kind, _)| logs[*core].has_file_for(*kind))
            .collect();
        let Some(&(core, kind, name)) = self.rngs.disk.pick(&choices) else { return false };
        logs[core].damage(kind, &mut self.rngs.disk);
        self.note(None, name, u64::from(node.0), core as u64);
        true
    }

    /// Sets [`BrokenGuarantees::ignores_watermarks`](crate::BrokenGuarantees::ignores_watermarks) from now on.
    pub fn ignore_watermarks(&mut self) {
        self.setup.lies.ignores_watermarks = true;
    }

    /// Reports a failure and returns `true` if one of the node's logs has lost durable data.
    pub(super) fn refuse_if_damaged(&mut self, node: NodeId) -> bool {
        let short =
            self.node(node).kept.iter().position(|log| !self.setup.lies.ignores_watermarks && log.is_short());
        let Some(core) = short else { return false };
        let why = format!("the log of core {core} has lost durable data");
        assert!(self.failures.is_some(), "{node:?} refused to start: {why}");
        self.note(None, "start refused", u64::from(node.0), core as u64);
        self.node_mut(node).is_powered_off = false;
        self.fail_on_request(node, why);
        true
    }
}
