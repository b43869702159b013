//! Records of format version 1, which refers to members by their node numbers and has no identity record. This format
//! is only read, never written.

use crate::members::{Change, raft_id};
use crate::message;
use crate::payload::Payload;
use crate::record::{self, Hard};
use machine::NodeId;
use rkyv::{Archive, Deserialize};

#[derive(Archive, Deserialize)]
pub(super) enum Record {
    Step { hard: Option<Hard>, entries: Vec<Entry> },
    Piece { meta: Meta, offset: u64, total: u64, bytes: Vec<u8> },
    Base { hard: Hard, meta: Meta, entries: Vec<Entry> },
}

#[derive(Archive, Deserialize)]
pub(super) struct Entry {
    term: u64,
    index: u64,
    kind: EntryKind,
}

#[derive(Archive, Deserialize)]
enum EntryKind {
    Nothing,
    Bytes(Payload),
    Change(Change),
}

#[derive(Archive, Deserialize)]
pub(super) struct Meta {
    index: u64,
    term: u64,
    voters: Vec<u16>,
    learners: Vec<u16>,
}

impl From<Record> for record::Record {
    fn from(record: Record) -> Self {
        let convert = |entries: Vec<Entry>| entries.into_iter().map(Into::into).collect();
        match record {
            Record::Step { hard, entries } => Self::Step { hard, entries: convert(entries) },
            Record::Piece { meta, offset, total, bytes } => {
                Self::Piece { meta: meta.into(), offset, total, bytes }
            }
            Record::Base { hard, meta, entries } => {
                Self::Base { identity: None, hard, meta: meta.into(), entries: convert(entries) }
            }
        }
    }
}

impl From<Entry> for message::Entry {
    fn from(Entry { term, index, kind }: Entry) -> Self {
        let kind = match kind {
            EntryKind::Nothing => message::EntryKind::Nothing,
            EntryKind::Bytes(bytes) => message::EntryKind::Bytes(bytes),
            EntryKind::Change(change) => message::EntryKind::Change(change.into()),
        };
        Self { term, index, kind }
    }
}

impl From<Meta> for message::Meta {
    fn from(Meta { index, term, voters, learners }: Meta) -> Self {
        let members = |nodes: Vec<u16>| nodes.into_iter().map(NodeId).map(raft_id).collect();
        Self { index, term, voters: members(voters), learners: members(learners) }
    }
}
