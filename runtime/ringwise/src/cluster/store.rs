//! The replicated state of one partition, and its snapshots.
//!
//! A [scan](Scan) serializes the state as it was at one index, in steps, while further writes are applied. Before a write changes a key
//! that the scan has not reached, the scan saves the old value. A snapshot is a stream of bytes that may be cut anywhere. It has pairs of a
//! key and an archive, each after its length. The first pair has the sessions.

use super::encoding::{Fields, MESSAGE_BYTES_MAX, Value, encode, with_aligned, with_archive, write_bytes};
use super::message::{Answer, Request};
use super::sessions::Sessions;
use machine::{Message, catch_panic};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

/// The state of one key, which changes only through commands. The [guide](crate::guide::cluster) has a complete program.
///
/// Every key begins with the default value, and a key that has that value takes no space. To delete a key, assign the default.
/// `PartialEq` must therefore compare all fields.
pub trait State: Value + Default + PartialEq {
    /// A command that may change the state.
    type Write: Value;
    /// A query.
    type Read: Value;
    /// The result of a command or a query.
    type Reply: Value;

    /// Executes a command. Every copy executes the same commands in the same order, and some again after a restart.
    ///
    /// The new state and the reply must depend only on the old state and the command. Put times and random numbers into the command, and
    /// do not depend on the order of a `HashMap`. After a panic, the caller gets [`Error::Failed`](super::Error::Failed), and the state keeps
    /// the changes that were made until then.
    fn write(&mut self, command: Self::Write) -> Self::Reply;

    /// Answers a query. It runs on one copy only.
    fn read(&self, query: Self::Read) -> Self::Reply;
}

/// The two purposes of a snapshot, which may overlap in time.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Purpose {
    /// It replaces the older records of this node's log.
    Compaction,
    /// It travels from the leader to a copy that lags.
    Transfer,
}

#[derive(Default)]
pub(super) struct Store<T> {
    values: BTreeMap<Box<[u8]>, T>,
    sessions: Sessions,
    /// Indexed by [`Purpose`].
    scans: [Option<Scan>; 2],
}

#[derive(Default)]
struct Scan {
    output: Vec<u8>,
    /// This many bytes of the output have been returned.
    taken: usize,
    last_key: Option<Box<[u8]>>,
    has_all_keys: bool,
    /// The keys after `last_key` that have been written since the scan began. Their old values are in the output.
    changed: BTreeSet<Box<[u8]>>,
}

/// Builds a store from the chunks of a snapshot.
#[derive(Default)]
pub(super) struct Loader<T> {
    store: Option<Store<T>>,
    incomplete: Vec<u8>,
}

impl<T: State> Store<T> {
    pub(super) fn get(&self, key: &[u8]) -> Option<&T> {
        self.values.get(key)
    }

    pub(super) fn read(&self, body: &[u8]) -> Answer {
        let query =
            Request::read(body).and_then(|request| Some((request.key, T::Read::decode(request.archive)?)));
        query.map_or(Answer::Failed, |(key, query)| match self.values.get(key) {
            Some(value) => answer(|| value.read(query)),
            None => answer(|| T::default().read(query)),
        })
    }

    /// Returns whether this program can read a write.
    pub(super) fn can_apply(body: &[u8]) -> bool {
        Request::read(body)
            .is_some_and(|write| with_aligned(write.archive, |command| T::Write::access(command).is_ok()))
    }

    /// Applies the writes of an entry, and passes on their answers in order. Returns `None` if this program cannot read one.
    pub(super) fn apply(&mut self, index: u64, entry: &[u8], mut reply: impl FnMut(&Answer)) -> Option<()> {
        let mut writes = Fields(entry);
        while let Some(body) = writes.read_bytes().filter(|body| !body.is_empty()) {
            let Request { stamp, key, archive } = Request::read(body)?;
            let command = T::Write::decode(archive)?;
            let write = || {
                self.scans.iter_mut().flatten().for_each(|scan| scan.before_write(key, self.values.get(key)));
                write(&mut self.values, key, command)
            };
            self.sessions.apply(index, stamp, write, &mut reply);
        }
        Some(())
    }

    pub(super) fn begin_scan(&mut self, purpose: Purpose) {
        let mut scan = Scan::default();
        write_pair(&mut scan.output, &[], &self.sessions);
        self.scans[purpose as usize] = Some(scan);
    }

    pub(super) fn end_scan(&mut self, purpose: Purpose) {
        self.scans[purpose as usize] = None;
    }

    /// Returns the next chunk of a scan and whether it is the last, or `None` if the scan has been ended.
    pub(super) fn next_chunk(&mut self, purpose: Purpose, bytes_max: usize) -> Option<(Vec<u8>, bool)> {
        let scan = self.scans[purpose as usize].as_mut()?;
        if scan.output.len() - scan.taken < bytes_max && !scan.has_all_keys {
            scan.output.drain(..std::mem::take(&mut scan.taken));
            scan.advance(&self.values, bytes_max);
        }
        let chunk = scan.output[scan.taken..scan.output.len().min(scan.taken + bytes_max)].to_vec();
        scan.taken += chunk.len();
        let is_last = scan.has_all_keys && scan.taken == scan.output.len();
        if is_last {
            self.end_scan(purpose);
        }
        Some((chunk, is_last))
    }
}

fn write<T: State>(values: &mut BTreeMap<Box<[u8]>, T>, key: &[u8], command: T::Write) -> Answer {
    let mut new = T::default();
    let Some(value) = values.get_mut(key) else {
        let answer = answer(|| State::write(&mut new, command));
        if new != T::default() {
            values.insert(key.into(), new);
        }
        return answer;
    };
    let answer = answer(|| State::write(value, command));
    if *value == new {
        values.remove(key);
    }
    answer
}

fn answer<R: Message>(run: impl FnOnce() -> R) -> Answer {
    let reply = catch_panic(|| encode(&run())).ok();
    reply.filter(|reply| reply.len() <= MESSAGE_BYTES_MAX).map_or(Answer::Failed, Answer::Done)
}

fn write_pair(output: &mut Vec<u8>, key: &[u8], value: &impl Message) {
    write_bytes(output, key);
    with_archive(value, |archive| write_bytes(output, archive));
}

impl Scan {
    fn before_write(&mut self, key: &[u8], old: Option<&impl Message>) {
        let is_ahead = !self.has_all_keys && self.last_key.as_deref().is_none_or(|last| last < key);
        if is_ahead && self.changed.insert(key.into()) {
            old.into_iter().for_each(|old| write_pair(&mut self.output, key, old));
        }
    }

    fn advance(&mut self, values: &BTreeMap<Box<[u8]>, impl Message>, bytes: usize) {
        let from = self.last_key.as_deref().map_or(Bound::Unbounded, Bound::Excluded);
        let mut skipped = 0;
        for (key, value) in values.range::<[u8], _>((from, Bound::Unbounded)) {
            if self.changed.remove(key) {
                skipped += size_of_val(key) + key.len();
            } else {
                write_pair(&mut self.output, key, value);
            }
            if self.output.len() + skipped >= bytes {
                self.last_key = Some(key.clone());
                return;
            }
        }
        self.has_all_keys = true;
    }
}

impl<T: State> Loader<T> {
    /// Returns `None` if this program cannot read a value.
    pub(super) fn push(&mut self, chunk: &[u8]) -> Option<()> {
        self.incomplete.extend_from_slice(chunk);
        let mut fields = Fields(&self.incomplete);
        let mut used = 0;
        while let Some(key) = fields.read_bytes()
            && let Some(archive) = fields.read_bytes()
        {
            match &mut self.store {
                Some(store) => _ = store.values.insert(key.into(), T::decode(archive)?),
                None => self.store = Some(Store { sessions: Sessions::decode(archive)?, ..Store::default() }),
            }
            used = self.incomplete.len() - fields.0.len();
        }
        self.incomplete.drain(..used);
        Some(())
    }

    /// Returns `None` if the snapshot is incomplete.
    pub(super) fn finish(self) -> Option<Store<T>> {
        self.store.filter(|_| self.incomplete.is_empty())
    }
}
