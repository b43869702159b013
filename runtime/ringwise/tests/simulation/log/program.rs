//! A durable log with group commit.
//!
//! A request is a length of two bytes and a record, and its reply is `ok` or `error`. An empty record asks for all records instead. In the
//! file, a record follows its length and its checksum.

use crate::bugs::Bug;
use crate::listen;
use ringwise::fs::{self, File};
use ringwise::net::TcpStream;
use ringwise::sync::Mutex;
use ringwise::task::spawn;
use std::cell::{Cell, RefCell};
use std::io::{self, ErrorKind};
use std::rc::Rc;

const HEADER_BYTES: usize = 6;

struct Log {
    file: RefCell<Rc<File>>,
    /// The offset of the next record.
    end: Cell<u64>,
    /// All records that have been written. The first `durable` of them have been synced.
    records: RefCell<Vec<Vec<u8>>>,
    durable: Cell<usize>,
    writing: Mutex<()>,
    syncing: Mutex<()>,
}

pub(super) async fn main() -> io::Result<()> {
    let log = Rc::new(Log::recover().await?);
    listen(|client| serve(client, log.clone())).await
}

async fn serve(mut client: TcpStream, log: Rc<Log>) -> io::Result<()> {
    loop {
        let mut length = [0; 2];
        client.read_exact(&mut length).await?;
        let mut record = vec![0; u16::from_le_bytes(length).into()];
        if record.is_empty() {
            client.write_all(&log.listing()).await?;
            continue;
        }
        if Bug::ShortRead.is_planted() {
            client.read(&mut record).await?;
        } else {
            client.read_exact(&mut record).await?;
        }
        let result = log.clone().append(record).await;
        client.write_all(if result.is_ok() { b"ok\n" } else { b"error\n" }).await?;
    }
}

impl Log {
    async fn recover() -> io::Result<Self> {
        let bytes = match fs::read("log").await {
            Err(error) if error.kind() == ErrorKind::NotFound => Vec::new(),
            result => result?,
        };
        let (records, valid) = parse(&bytes);
        let kept = if Bug::TornTailKept.is_planted() { &bytes[..] } else { &bytes[..valid] };
        store(kept).await?;
        Ok(Self {
            file: RefCell::new(open().await?),
            end: Cell::new(kept.len() as u64),
            durable: Cell::new(records.len()),
            records: RefCell::new(records),
            writing: Mutex::new(()),
            syncing: Mutex::new(()),
        })
    }

    async fn append(self: Rc<Self>, record: Vec<u8>) -> io::Result<()> {
        let count = self.write(record).await?;
        if Bug::EarlyAcknowledgement.is_planted() {
            spawn(async move { self.commit(count).await });
            return Ok(());
        }
        self.commit(count).await
    }

    /// Returns the new number of records. After an error, the next record overwrites whatever the write has left.
    async fn write(&self, record: Vec<u8>) -> io::Result<usize> {
        let _writing = if Bug::SharedOffset.is_planted() { None } else { Some(self.writing.lock().await) };
        let length = (record.len() as u16).to_le_bytes();
        let bytes = [&length[..], &crc32fast::hash(&record).to_le_bytes(), &record].concat();
        let file = self.file.borrow().clone();
        let result = file.write_all_at(&bytes, self.end.get()).await;
        let is_full = result.as_ref().is_err_and(|error| error.kind() == ErrorKind::StorageFull);
        if is_full && Bug::PartialWriteKept.is_planted() {
            self.end.set(file.metadata().await?.len());
        }
        if !(is_full && Bug::FullDiskIgnored.is_planted()) {
            result?;
        }
        self.end.update(|end| end + bytes.len() as u64);
        self.records.borrow_mut().push(record);
        Ok(self.records.borrow().len())
    }

    /// Makes the first `count` records durable. Once a sync of a `File` has failed, all later ones fail, and so do all commits.
    async fn commit(&self, count: usize) -> io::Result<()> {
        let _syncing = self.syncing.lock().await;
        if self.durable.get() < count {
            let written = self.records.borrow().len();
            self.sync().await?;
            self.durable.set(if Bug::EndReadAfterSync.is_planted() {
                self.records.borrow().len()
            } else {
                written
            });
        }
        Ok(())
    }

    async fn sync(&self) -> io::Result<()> {
        if Bug::NoFileSync.is_planted() {
            return Ok(());
        }
        let file = self.file.borrow().clone();
        let result = file.sync_data().await;
        if result.is_err() && Bug::RetriedSync.is_planted() {
            let reopened = open().await?;
            self.file.replace(reopened.clone());
            return reopened.sync_data().await;
        }
        result
    }

    fn listing(&self) -> Vec<u8> {
        let records = self.records.borrow();
        let shown = if Bug::UnsyncedRead.is_planted() { records.len() } else { self.durable.get() };
        [records[..shown].join(&b' '), vec![b'\n']].concat()
    }
}

async fn open() -> io::Result<Rc<File>> {
    File::options().write(true).create(true).open("log").await.map(Rc::new)
}

/// Returns the records before the first damaged one, and their length in the file.
fn parse(bytes: &[u8]) -> (Vec<Vec<u8>>, usize) {
    let mut records = Vec::new();
    let mut end = 0;
    while let Some(([low, high, checksum @ ..], rest)) = bytes[end..].split_first_chunk::<HEADER_BYTES>()
        && let Some(record @ [_, ..]) = rest.get(..u16::from_le_bytes([*low, *high]).into())
        && (crc32fast::hash(record).to_le_bytes() == *checksum || Bug::TornTailAccepted.is_planted())
    {
        records.push(record.to_vec());
        end += HEADER_BYTES + record.len();
    }
    (records, end)
}

/// Makes the recovered bytes durable. They are written again, because after a failed sync the page cache returns bytes that no later sync
/// stores.
async fn store(bytes: &[u8]) -> io::Result<()> {
    if Bug::RecoveryTrustsCache.is_planted() {
        let file = open().await?;
        file.set_len(bytes.len() as u64).await?;
        file.sync_data().await?;
        return fs::sync_dir(".").await;
    }
    let path = if Bug::RewriteInPlace.is_planted() { "log" } else { "log.new" };
    let file = File::create(path).await?;
    file.write_all_at(bytes, 0).await?;
    if Bug::RenameBeforeSync.is_planted() {
        fs::rename(path, "log").await?;
        file.sync_data().await?;
    } else {
        file.sync_data().await?;
        fs::rename(path, "log").await?;
    }
    if Bug::NoDirectorySync.is_planted() { Ok(()) } else { fs::sync_dir(".").await }
}
