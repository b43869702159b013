//! The log of a replicated node.
//!
//! A [`Membership`] record starts a Raft group, whose records follow it. Each entry of the group begins with the leader's wall-clock time
//! in eight bytes. The time is followed by a [record](super::record) of effects, a new member list, a new shard map, or a marker at which
//! all nodes compute a checksum of their data. Besides the data, a snapshot contains a membership record and the state of the group.

use crate::log::history::History;
use crate::log::record::{
    CHECK, GROUP, MEMBER_LIST, MEMBERSHIP, PLACED_MEMBERSHIP, PLACEMENT, Record, RecordReader,
};
use crate::membership::member_list::{FOUNDER, MemberList};
use crate::shard_map::ShardMap;
use consensus::Replay;
use dht_data::protocol::archive;
use dht_data::sharding::ShardId;
use machine::{NodeId, WallTime};
use rkyv::{Archive, Deserialize, Serialize};
use std::sync::Arc;

/// The replicated state, apart from the data.
#[derive(Archive, Serialize, Deserialize, Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Checkpoint {
    pub(crate) member_list: MemberList,
    /// The data include the effects of all entries up to this index. A leader executes commands before their entries are committed, so its
    /// data, and the data of its snapshots, may be ahead of the last entry that the group has applied.
    pub(crate) data_index: u64,
    /// The latest time in any entry, in microseconds.
    pub(crate) time_us: u64,
    /// A long record is split into pieces, one per entry. If only some pieces of a record have been read, this is the Raft term of those
    /// pieces. If an entry of a later term follows, the record will never be completed. In a snapshot, those pieces are stored right before
    /// the membership record.
    pub(crate) incomplete_in: Option<u64>,
}

/// The identity of this node, and the state from which the following entries continue.
#[derive(Archive, Serialize, Deserialize, Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Membership {
    /// The node's number, which is 0 while it has no cluster.
    pub(crate) node: u16,
    pub(crate) disk: u64,
    pub(crate) checkpoint: Checkpoint,
}

/// The shard map, and the shard that this node's Raft group serves.
#[derive(Archive, Serialize, Deserialize, Clone, Debug)]
pub(crate) struct Placement {
    pub(crate) shard: ShardId,
    /// The group's generation, a number that grows whenever `dht cluster recover` replaces the
    /// group. It may be newer than the generation that `map` lists for the shard.
    pub(crate) generation: u64,
    pub(crate) map: Arc<ShardMap>,
}

impl Placement {
    pub(crate) fn record(&self) -> Vec<u8> {
        [&[PLACEMENT][..], &archive::encode(self)].concat()
    }

    /// Returns the placement of a group that replaces this one. The generation is a timestamp, so if the same group is recovered twice, the
    /// later recovery prevails.
    pub(crate) fn next_generation(self, now: WallTime) -> Self {
        Self { generation: now.micros().max(self.generation + 1), ..self }
    }
}

impl Membership {
    /// Encodes the membership and the placement as one record. They must be stored together, because a member without a placement would
    /// assume that it owns all slots.
    pub(crate) fn record(&self, placement: Option<&Placement>) -> Vec<u8> {
        match placement {
            Some(placement) => {
                [&[PLACED_MEMBERSHIP][..], &archive::encode(&(self.clone(), placement.clone()))].concat()
            }
            None => [&[MEMBERSHIP][..], &archive::encode(self)].concat(),
        }
    }

    /// Returns `None` if the record is invalid.
    pub(crate) fn read(record: &[u8]) -> Option<(Self, Option<Placement>)> {
        match record {
            [MEMBERSHIP, bytes @ ..] => Some((archive::decode(bytes)?, None)),
            [PLACED_MEMBERSHIP, bytes @ ..] => {
                archive::decode(bytes).map(|(membership, placement)| (membership, Some(placement)))
            }
            _ => None,
        }
    }

    /// Returns the state of the group before its first record.
    pub(crate) fn initial_group(&self) -> Replay {
        if self.node == FOUNDER { Replay::of_founder(NodeId(FOUNDER)) } else { Replay::default() }
    }
}

pub(crate) fn group_record(record: &[u8]) -> Vec<u8> {
    [&[GROUP][..], record].concat()
}

/// Returns the entry for a record of effects, or for a piece of one.
pub(crate) fn entry(now: WallTime, record: &[u8]) -> Vec<u8> {
    entry_of_parts(now, &[record])
}

pub(crate) fn entry_of_parts(now: WallTime, parts: &[&[u8]]) -> Vec<u8> {
    [&[&now.micros().to_le_bytes()[..]], parts].concat().concat()
}

pub(crate) fn member_list_entry(now: WallTime, member_list: &MemberList) -> Vec<u8> {
    entry(now, &[&[MEMBER_LIST][..], &archive::encode(member_list)].concat())
}

pub(crate) fn check_entry(now: WallTime, cutoff: WallTime) -> Vec<u8> {
    entry(now, &[&[CHECK][..], &cutoff.micros().to_le_bytes()].concat())
}

/// The change that a committed entry makes.
#[derive(Debug)]
pub(crate) enum Committed<'a> {
    Effects(&'a [u8]),
    MemberList,
    Placement,
    /// The nodes compute checksums of their data as of this entry.
    Check {
        cutoff: WallTime,
    },
    /// Either the data already include the entry, or the entry is a piece of a record that is still incomplete.
    Nothing,
}

/// Reads committed entries in order, during recovery and afterwards.
#[derive(Debug, Default)]
pub(crate) struct EntryReader {
    pub(crate) membership: Membership,
    /// `None` until the cluster has a named shard or a second shard.
    pub(crate) placement: Option<Placement>,
    pub(crate) history: History,
    pieces: RecordReader,
}

impl EntryReader {
    /// Creates a reader that continues from `membership`. If `membership` comes from a snapshot, `records` must be the reader that has read
    /// that snapshot, because that reader may hold the pieces of an incomplete record.
    pub(crate) fn new(membership: Membership, placement: Option<Placement>, records: RecordReader) -> Self {
        let pieces = membership.checkpoint.incomplete_in.map(|_| records).unwrap_or_default();
        Self { membership, placement, history: History::default(), pieces }
    }

    /// Returns the pieces of the incomplete record, if there is one.
    pub(crate) fn incomplete_pieces(&self, piece_max: usize) -> Vec<Vec<u8>> {
        if self.is_inside_record() { self.pieces.buffered_pieces(piece_max) } else { Vec::new() }
    }

    /// Whether some pieces of a record have been read, but not the last one.
    pub(crate) fn is_inside_record(&self) -> bool {
        self.membership.checkpoint.incomplete_in.is_some()
    }

    /// Returns `None` if the entry is invalid.
    pub(crate) fn read<'a>(&'a mut self, index: u64, term: u64, entry: &'a [u8]) -> Option<Committed<'a>> {
        let state = &mut self.membership.checkpoint;
        let (time, record) = entry.split_first_chunk()?;
        let time_us = u64::from_le_bytes(*time);
        self.history.add(index, term, time_us);
        state.time_us = state.time_us.max(time_us);
        state.incomplete_in.take_if(|begun| *begun != term);
        if let [MEMBER_LIST, member_list @ ..] = record {
            state.member_list = archive::decode(member_list)?;
            return Some(Committed::MemberList);
        }
        if let [PLACEMENT, placement @ ..] = record {
            self.placement = Some(archive::decode(placement)?);
            return Some(Committed::Placement);
        }
        if index <= state.data_index {
            return Some(Committed::Nothing);
        }
        if let [CHECK, cutoff @ ..] = record {
            return Some(Committed::Check {
                cutoff: WallTime::from_micros(u64::from_le_bytes(cutoff.try_into().ok()?)),
            });
        }
        match self.pieces.read(record)? {
            Record::Effects(effects) => {
                (state.data_index, state.incomplete_in) = (index, None);
                Some(Committed::Effects(effects))
            }
            Record::Incomplete => {
                state.incomplete_in = Some(term);
                Some(Committed::Nothing)
            }
            Record::SnapshotStart(_) => None,
        }
    }
}

/// The state of replication that recovery has read.
#[derive(Debug, Default)]
pub(crate) struct Stored {
    pub(crate) entries: EntryReader,
    pub(crate) group: Replay,
}
