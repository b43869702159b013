//! The records of one partition, in a write-ahead log with an index in memory. It lives on one core.

use ringwise::task::{Group, JoinHandle, yield_now};
use ringwise::time::{Duration, sleep};
use ringwise::{LogPosition, wal::Options, wal::Wal};
use std::cell::{Cell, RefCell};
use std::{collections::BTreeMap, io, path::PathBuf, rc::Rc};

/// A compaction syncs after this many records, which bounds its memory.
const COPIES_MAX: usize = 256;
/// The pause after a failed compaction.
const RETRY_DELAY: Duration = Duration::from_secs(10);

pub(crate) struct Log {
    wal: Wal,
    segment_bytes: u64,
    index: RefCell<Index>,
    next_offset: Cell<u64>,
    compaction: RefCell<Option<JoinHandle<()>>>,
}

/// It knows only durable records, so readers never see one that a power cut could undo.
#[derive(Default)]
struct Index {
    /// The offset and the position of each live record, by its topic and key.
    newest: BTreeMap<(String, String), (u64, LogPosition)>,
    /// The position and the size of each live record, by its topic and offset.
    places: BTreeMap<(String, u64), (LogPosition, usize)>,
    live_bytes: usize,
}

/// Splits a stored record into its offset, topic, key and value.
fn parse(record: &[u8]) -> io::Result<(u64, &str, &str, &str)> {
    match str::from_utf8(record).map_err(io::Error::other)?.splitn(4, ' ').collect::<Vec<_>>()[..] {
        [offset, topic, key, value] => Ok((offset.parse().map_err(io::Error::other)?, topic, key, value)),
        _ => Err(io::Error::other("the log has a record of another program")),
    }
}

impl Log {
    pub(crate) async fn open(directory: PathBuf, segment_bytes: u64) -> io::Result<Rc<Self>> {
        let wal = Options::default().segment_bytes(segment_bytes).open(&directory).await?;
        crate::import::import_old_segments(&directory, &wal).await?;
        let log = Self {
            wal,
            segment_bytes,
            index: RefCell::default(),
            next_offset: 0.into(),
            compaction: None.into(),
        };
        let mut reader = log.wal.read(log.wal.start());
        while let Some((position, record)) = reader.next().await? {
            log.insert(position, record)?;
        }
        Ok(Rc::new(log))
    }

    /// Returns the offset of a new record once it is durable.
    pub(crate) async fn publish(self: &Rc<Self>, topic_key_value: &str) -> io::Result<u64> {
        let offset = self.next_offset.replace(self.next_offset.get() + 1);
        self.store(&[format!("{offset} {topic_key_value}").into()]).await?;
        self.maybe_compact();
        Ok(offset)
    }

    async fn store(&self, records: &[Vec<u8>]) -> io::Result<()> {
        let positions: Vec<_> =
            records.iter().map(|record| self.wal.append(record)).collect::<Result<_, _>>()?;
        self.wal.sync().await?;
        positions.into_iter().zip(records).try_for_each(|(position, record)| self.insert(position, record))
    }

    /// Returns the offset, the key and the value of a topic's first record at or after an offset.
    pub(crate) async fn read(&self, topic: String, offset: u64) -> io::Result<Option<String>> {
        let range = (topic.clone(), offset)..=(topic, u64::MAX);
        loop {
            let Some((_, &(position, _))) = self.index.borrow().places.range(range.clone()).next() else {
                return Ok(None);
            };
            match self.wal.read(position).next().await {
                // A compaction has moved the record meanwhile.
                Err(_) if position < self.wal.start() => {}
                found => {
                    let (offset, _, key, value) = parse(found?.expect("the index has durable records").1)?;
                    return Ok(Some(format!("{offset} {key} {value}")));
                }
            }
        }
    }

    /// Cancels the compaction, which is as harmless as a crash. Fails if a write has failed.
    pub(crate) async fn close(&self) -> io::Result<()> {
        self.compaction.take().inspect(JoinHandle::abort);
        self.wal.close().await
    }

    /// Whether the index knows neither a newer record with the same key, nor a later copy.
    fn is_live(&self, position: LogPosition, record: &[u8]) -> io::Result<bool> {
        let (offset, topic, key, _) = parse(record)?;
        let newest = self.index.borrow().newest.get(&(topic.into(), key.into())).copied();
        Ok(newest.is_none_or(|newest| newest <= (offset, position)))
    }

    fn insert(&self, position: LogPosition, record: &[u8]) -> io::Result<()> {
        let (offset, topic, key, _) = parse(record)?;
        self.next_offset.update(|next| next.max(offset + 1));
        if self.is_live(position, record)? {
            let index = &mut *self.index.borrow_mut();
            let replaced = index.newest.insert((topic.into(), key.into()), (offset, position));
            let replaced = replaced.and_then(|(offset, _)| index.places.remove(&(topic.into(), offset)));
            index.live_bytes = index.live_bytes + record.len() - replaced.map_or(0, |(_, bytes)| bytes);
            index.places.insert((topic.into(), offset), (position, record.len()));
        }
        Ok(())
    }

    /// Starts a compaction if most of the log consists of replaced records.
    fn maybe_compact(self: &Rc<Self>) {
        let is_idle = self.compaction.borrow().as_ref().is_none_or(JoinHandle::is_finished);
        // The factor leaves room for the 8 bytes that the log adds to each record.
        let bytes_max = 3 * self.index.borrow().live_bytes as u64 + self.segment_bytes;
        if is_idle && self.wal.durable().0 - self.wal.start().0 > bytes_max {
            let log = self.clone();
            let task = async move {
                if let Err(error) = log.compact().await {
                    eprintln!("cannot compact: {error}");
                    sleep(RETRY_DELAY).await;
                }
            };
            self.compaction.replace(Some(Group::new(5).disk_requests_max(1).spawn(task)));
        }
    }

    /// Appends the live records again, and only then truncates the log. A crash in between leaves two copies of some records.
    async fn compact(&self) -> io::Result<()> {
        let end = self.wal.durable();
        let mut reader = self.wal.read(self.wal.start());
        let mut live = Vec::new();
        while let Some((position, record)) = reader.next().await?.filter(|(position, _)| *position < end) {
            if self.is_live(position, record)? {
                live.push(record.to_vec());
            }
            if live.len() == COPIES_MAX {
                self.store(&std::mem::take(&mut live)).await?;
            }
            yield_now().await;
        }
        self.store(&live).await?;
        self.wal.truncate(end).await
    }
}
