//! The replicated state machine, and the stored formats of its commands and snapshots.
//!
//! A command is a [`Stamp`] and a record of a `DurableMap`. A snapshot is the 16-bit number of stamps, the stamp of each node's last batch,
//! and a record that inserts all entries. Numbers are little-endian.

use crate::durable_map::{Entries, Operation, read_record, write_record};
use crate::raft::StateMachine;
use machine::NodeId;
use std::collections::BTreeMap;

/// Identifies a batch.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct Stamp {
    pub(super) node: NodeId,
    pub(super) id: u64,
    /// The version of the data that the batch has read.
    pub(super) base: u64,
}

impl Stamp {
    pub(super) const BYTES: usize = 18;

    pub(super) fn write(self, output: &mut Vec<u8>) {
        output.extend(self.node.0.to_le_bytes());
        output.extend(self.id.to_le_bytes());
        output.extend(self.base.to_le_bytes());
    }

    fn read(input: &mut &[u8]) -> Option<Self> {
        let node = NodeId(u16::from_le_bytes(read_array(input)?));
        let id = u64::from_le_bytes(read_array(input)?);
        Some(Self { node, id, base: u64::from_le_bytes(read_array(input)?) })
    }
}

fn read_array<const N: usize>(input: &mut &[u8]) -> Option<[u8; N]> {
    input.split_off(..N)?.try_into().ok()
}

#[derive(Default)]
pub(super) struct State {
    pub(super) entries: Entries,
    /// The size of `entries` in a snapshot.
    pub(super) bytes: usize,
    /// The number of batches that have taken effect.
    pub(super) version: u64,
    /// Each node's last batch that has taken effect. A node finds the outcome of its batch here, even after it has received a snapshot.
    last_batches: BTreeMap<NodeId, Stamp>,
    /// The node whose batch has changed a key last, as far as this node has seen. This field and the next are not replicated.
    pub(super) last_writer: Option<NodeId>,
    /// The keys that have changed since `take_changed_keys`, or `None` if any key may have changed.
    changed_keys: Option<Vec<Box<[u8]>>>,
}

impl State {
    /// Returns whether a node's latest batch has taken effect, or `None` if it still can.
    pub(super) fn outcome(&self, stamp: Stamp) -> Option<bool> {
        (self.version > stamp.base).then(|| self.last_batches.get(&stamp.node) == Some(&stamp))
    }

    pub(super) fn is_outdated(&self, mut command: &[u8]) -> bool {
        Stamp::read(&mut command).is_none_or(|stamp| stamp.base < self.version)
    }

    pub(super) fn take_changed_keys(&mut self) -> Option<Vec<Box<[u8]>>> {
        self.changed_keys.replace(Vec::new())
    }

    fn change(&mut self, operation: Operation<'_>) {
        let (key, old) = match operation {
            Operation::Insert { key, value } => {
                self.bytes += operation.size();
                (key, self.entries.insert(key.into(), value.into()))
            }
            Operation::Remove { key } => (key, self.entries.remove(key)),
            Operation::Clear { .. } => unreachable!("only the snapshot of a `DurableMap` clears keys"),
        };
        self.bytes -= old.map_or(0, |value| Operation::Insert { key, value: &value }.size());
        if let Some(keys) = &mut self.changed_keys {
            keys.push(key.into());
        }
    }
}

impl StateMachine for State {
    type Output = ();

    fn apply(&mut self, mut command: &[u8]) {
        let Some(stamp) = Stamp::read(&mut command).filter(|stamp| stamp.base == self.version) else {
            return;
        };
        let result = read_record(command, |operation| {
            self.change(operation);
            self.last_writer = Some(stamp.node);
        });
        // A node that skipped the batch would differ from the other nodes.
        result.unwrap_or_else(|why| panic!("{why}"));
        self.version += 1;
        self.last_batches.insert(stamp.node, stamp);
    }

    fn query(&self, _: &[u8]) {}

    fn snapshot(&self) -> Vec<u8> {
        let mut snapshot = (self.last_batches.len() as u16).to_le_bytes().to_vec();
        self.last_batches.values().for_each(|stamp| stamp.write(&mut snapshot));
        snapshot.reserve(self.bytes);
        write_record(self.entries.iter().map(|(key, value)| Operation::Insert { key, value }), &mut snapshot);
        snapshot
    }

    fn restore(mut snapshot: &[u8]) -> Option<Self> {
        let mut state = Self::default();
        for _ in 0..u16::from_le_bytes(read_array(&mut snapshot)?) {
            let stamp = Stamp::read(&mut snapshot)?;
            state.version = state.version.max(stamp.base + 1);
            state.last_batches.insert(stamp.node, stamp);
        }
        read_record(snapshot, |operation| state.change(operation)).ok()?;
        Some(state)
    }
}
