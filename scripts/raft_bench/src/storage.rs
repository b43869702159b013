//! The log and the state of a node of openraft. A thread appends the records to a file with checksums, and syncs them in groups.
//!
//! The benchmark never restarts a node, so there is no recovery and no snapshot. Both omissions can only help openraft.

use crate::{Set, Types};
use bytes::Bytes;
use futures_util::{Stream, TryStreamExt as _};
use openraft::storage::{EntryResponder, IOFlushed, RaftLogStorage, RaftStateMachine};
use openraft::type_config::alias::{
    EntryOf, LogIdOf, SnapshotMetaOf, SnapshotOf, StoredMembershipOf, VoteOf,
};
use openraft::{EntryPayload, LogState, RaftLogReader, RaftSnapshotBuilder};
use std::collections::HashMap;
use std::io::{Error, Result, Write as _};
use std::ops::RangeBounds;
use std::sync::{Arc, Mutex, mpsc};
use std::{fs::File, iter, thread};

type Write = (Vec<u8>, Box<dyn FnOnce() + Send>);

#[derive(Clone)]
pub struct Log {
    entries: Arc<Mutex<Vec<EntryOf<Types>>>>,
    vote: Arc<Mutex<Option<VoteOf<Types>>>>,
    writes: mpsc::Sender<Write>,
}

impl Log {
    pub fn create() -> Result<Self> {
        let mut file = File::create("log")?;
        let (writes, waiting) = mpsc::channel::<Write>();
        thread::spawn(move || {
            while let Ok(first) = waiting.recv() {
                let (records, callbacks): (Vec<_>, Vec<_>) =
                    iter::once(first).chain(waiting.try_iter()).unzip();
                file.write_all(&records.concat()).and_then(|()| file.sync_data()).expect("a commit failed");
                callbacks.into_iter().for_each(|callback| callback());
            }
        });
        Ok(Self { entries: Arc::default(), vote: Arc::default(), writes })
    }

    fn write(
        &self,
        record: &impl serde::Serialize,
        on_durable: impl FnOnce() + Send + 'static,
    ) -> Result<()> {
        let mut bytes = postcard::to_stdvec(record).map_err(Error::other)?;
        bytes.extend(crc32fast::hash(&bytes).to_le_bytes());
        self.writes.send((bytes, Box::new(on_durable))).map_err(|_| Error::other("the writer has ended"))
    }
}

impl RaftLogReader<Types> for Log {
    async fn try_get_log_entries<R: RangeBounds<u64> + Send>(
        &mut self,
        range: R,
    ) -> Result<Vec<EntryOf<Types>>> {
        let entries = self.entries.lock().unwrap();
        let start = range.start_bound().map(|index| *index as usize);
        let rest = entries.get((start, std::ops::Bound::Unbounded)).unwrap_or_default();
        Ok(rest.iter().take_while(|entry| range.contains(&entry.log_id.index)).cloned().collect())
    }

    async fn read_vote(&mut self) -> Result<Option<VoteOf<Types>>> {
        Ok(*self.vote.lock().unwrap())
    }
}

impl RaftLogStorage<Types> for Log {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> Result<LogState<Types>> {
        let last_log_id = self.entries.lock().unwrap().last().map(|entry| entry.log_id);
        Ok(LogState { last_purged_log_id: None, last_log_id })
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &VoteOf<Types>) -> Result<()> {
        *self.vote.lock().unwrap() = Some(*vote);
        let (sender, durable) = tokio::sync::oneshot::channel();
        self.write(vote, || sender.send(()).unwrap_or(()))?;
        durable.await.map_err(Error::other)
    }

    async fn append<I: IntoIterator<Item = EntryOf<Types>> + Send>(
        &mut self,
        new: I,
        callback: IOFlushed<Types>,
    ) -> Result<()> {
        let new = Vec::from_iter(new);
        self.write(&new, || callback.io_completed(Ok(())))?;
        self.entries.lock().unwrap().extend(new);
        Ok(())
    }

    /// The next records in the file replace those with the same indexes.
    async fn truncate_after(&mut self, last: Option<LogIdOf<Types>>) -> Result<()> {
        self.entries.lock().unwrap().truncate(last.map_or(0, |last| last.index as usize + 1));
        Ok(())
    }

    async fn purge(&mut self, _: LogIdOf<Types>) -> Result<()> {
        unreachable!("the policy forbids snapshots")
    }
}

#[derive(Default)]
pub struct Map(HashMap<String, Bytes>);

impl RaftStateMachine<Types> for Map {
    type SnapshotData = ();
    type SnapshotBuilder = Self;

    /// openraft asks only at its start.
    async fn applied_state(&mut self) -> Result<(Option<LogIdOf<Types>>, StoredMembershipOf<Types>)> {
        Ok(Default::default())
    }

    async fn apply<S: Stream<Item = Result<EntryResponder<Types>>> + Unpin + Send>(
        &mut self,
        mut entries: S,
    ) -> Result<()> {
        while let Some((entry, responder)) = entries.try_next().await? {
            if let EntryPayload::Normal(Set(key, value)) = entry.payload {
                self.0.insert(key, value);
            }
            if let Some(responder) = responder {
                responder.send(());
            }
        }
        Ok(())
    }

    async fn get_snapshot_builder(&mut self) -> Self {
        unreachable!("the policy forbids snapshots")
    }

    async fn install_snapshot(&mut self, _: &SnapshotMetaOf<Types>, (): ()) -> Result<()> {
        unreachable!("the policy forbids snapshots")
    }

    async fn get_current_snapshot(&mut self) -> Result<Option<SnapshotOf<Types, ()>>> {
        Ok(None)
    }
}

impl RaftSnapshotBuilder<Types> for Map {
    type SnapshotData = ();

    async fn build_snapshot(&mut self) -> Result<SnapshotOf<Types, ()>> {
        unreachable!("the policy forbids snapshots")
    }
}
