//! The stored form of a replica's commands and snapshots.

use super::state_machine::StateMachine;
use machine::{Context, Recovered};

/// The first byte of an entry that holds a command. Raft reserves empty entries for itself, and this prefix keeps an
/// empty command from becoming an empty entry.
pub(super) const COMMAND: u8 = b'C';
/// The first byte of the snapshot part that holds the Raft group's own persistent state.
const GROUP: u8 = b'G';
/// The first byte of the snapshot part that holds the state machine, or its last piece.
const STATE: u8 = b'S';
/// The first byte of a snapshot part that holds an earlier piece of the state machine.
const PIECE: u8 = b'P';

/// The most bytes of a state machine that fit into one snapshot part.
pub(crate) const PIECE_BYTES_MAX: usize = reactor::wal::RECORD_MAX - size_of_val(&STATE);

pub(super) fn tagged(tag: u8, bytes: &[u8]) -> Vec<u8> {
    [&[tag], bytes].concat()
}

pub(super) fn command_of(entry: &[u8]) -> Result<&[u8], &'static str> {
    entry.strip_prefix(&[COMMAND]).ok_or("a log entry has an unknown format")
}

pub(super) fn restore<M: StateMachine>(snapshot: &[u8]) -> Result<M, &'static str> {
    M::restore(snapshot).ok_or("`StateMachine::restore` rejected a snapshot")
}

pub(super) fn write_snapshot(group: &[u8], state: &[u8], piece_max: usize, cx: &mut impl Context) {
    cx.write_snapshot(&tagged(GROUP, group));
    let mut pieces = state.chunks(piece_max);
    let last = pieces.next_back().unwrap_or_default();
    pieces.for_each(|piece| cx.write_snapshot(&tagged(PIECE, piece)));
    cx.write_snapshot(&tagged(STATE, last));
}

/// Reads snapshot parts and records, up to the first error.
#[derive(Default)]
pub(super) struct Reader {
    pieces: Vec<u8>,
    error: Option<String>,
}

impl Reader {
    /// Passes a record of the Raft group to `replay`, or restores `state` from a snapshot.
    pub(super) fn read<M: StateMachine>(
        &mut self,
        stored: Recovered<'_>,
        state: &mut M,
        replay: impl FnOnce(&[u8]) -> Result<(), consensus::Unreadable>,
    ) {
        if self.error.is_some() {
            return;
        }
        match stored {
            Recovered::Record(record) | Recovered::SnapshotPart([GROUP, record @ ..]) => {
                self.error = replay(record).err().map(|error| error.to_string());
            }
            Recovered::SnapshotPart([PIECE, piece @ ..]) => self.pieces.extend_from_slice(piece),
            Recovered::SnapshotPart([STATE, last @ ..]) => {
                let mut pieces = std::mem::take(&mut self.pieces);
                let snapshot = if pieces.is_empty() {
                    last
                } else {
                    pieces.extend_from_slice(last);
                    &pieces
                };
                match restore(snapshot) {
                    Ok(restored) => *state = restored,
                    Err(why) => self.error = Some(why.to_owned()),
                }
            }
            Recovered::SnapshotPart(_) => {
                self.error = Some("the snapshot was not written by a replica".to_owned());
            }
        }
    }

    pub(super) fn finish(&mut self) -> Result<(), String> {
        self.error.take().map_or(Ok(()), |error| Err(format!("the stored data cannot be read: {error}")))
    }
}

/// Computes the state of a stopped node without its cluster. `read_log` must pass the node's stored data to its argument.
///
/// Every stored command is applied, because a node may not have learned that its last commands were committed.
#[cfg(feature = "http")]
pub(crate) fn state_of_survivor<M: StateMachine>(
    read_log: impl FnOnce(&mut dyn FnMut(Recovered<'_>)) -> crate::Result,
) -> crate::Result<M> {
    let mut state = M::default();
    let mut reader = Reader::default();
    let mut replay = consensus::Replay::default();
    read_log(&mut |stored| reader.read(stored, &mut state, |record| replay.push(record)))?;
    reader.finish()?;
    if let Some(snapshot) = replay.take_received_snapshot() {
        state = restore(&snapshot)?;
    }
    replay.commit_all();
    while let Some((_, _, entry)) = replay.next_committed(0) {
        state.apply(command_of(&entry)?);
    }
    Ok(state)
}
