//! Downloads the snapshots of all shards of a cluster, and merges them into one RDB file.
//!
//! The snapshots are taken one after another, so a moving slot could be in two of them or in none. The download therefore fails if any shard
//! knows of an operation that moves slots (`dht cluster rebalance` or `drain`) at any time during it.

use super::download_error::DownloadError;
use super::rdb;
use crate::exchange::connection::{Access, Connection};
use crate::shard_map::{Shard, ShardMap};
use dht::import::{RdbReader, RdbRecord, ReadError};
use dht::rdb::crc64;
use std::io::{self, Write};

/// An RDB file ends with this opcode and a checksum of eight bytes.
const END: u8 = 0xff;
const TRAILER_BYTES: usize = 9;

/// Writes the file, and returns its length. After an error, the file lacks its end opcode and checksum, so that no server loads it.
pub(super) fn copy(map: &ShardMap, access: &Access<'_>, output: impl Write) -> Result<u64, DownloadError> {
    // The RDB version in a shard's header depends on the shard's data. The merged file needs the highest of these versions.
    let mut header = Vec::new();
    for shard in owners(map) {
        header = header.max(rdb::header(connect(shard, map, access)?)?);
    }
    let mut file = Joiner::new(output, header)?;
    each_leader(map, access, |mut leader| rdb::copy(&mut leader, &mut file).map(|_| file.end_shard()))?;
    Ok(file.finish()?)
}

/// Passes the leader of each shard with slots to `download`, and then checks that no slot has moved meanwhile.
pub(super) fn each_leader(
    map: &ShardMap,
    access: &Access<'_>,
    mut download: impl FnMut(Connection) -> Result<(), DownloadError>,
) -> Result<(), DownloadError> {
    owners(map).try_for_each(|shard| download(connect(shard, map, access)?))?;
    owners(map).try_for_each(|shard| connect(shard, map, access).map(drop))
}

fn owners(map: &ShardMap) -> impl Iterator<Item = &Shard> {
    map.shards.iter().filter(|shard| shard.slots > 0)
}

/// Connects to the leader of a shard, and checks that no slot has moved since `map` was read. Asking the leader is enough,
/// because it learns of a rebalance or a drain before it gives up a slot.
fn connect(shard: &Shard, map: &ShardMap, access: &Access<'_>) -> Result<Connection, DownloadError> {
    let mut problem = "it has no reachable leader".to_owned();
    for member in shard.candidates() {
        let mut server = match Connection::open(member.address_for(access.is_tls()), access) {
            Ok(server) => server,
            Err(error) => {
                problem = error.sentence;
                continue;
            }
        };
        let is_from_leader = |current: &ShardMap| {
            current.shard == shard.name
                && current.named(&shard.name).is_some_and(|own| own.leader == Some(member.node))
        };
        let Some(current) = server.shard_map()?.filter(is_from_leader) else { continue };
        // This leader may lag behind `map`, and still report an operation as running although it has ended. The leader's operation
        // therefore counts only if its ID is higher than that of the last operation in `map`.
        let newest = current.operation.as_ref().or(current.last_operation.as_ref());
        if map.operation.is_some()
            || newest.map(|known| known.id) > map.last_operation.as_ref().map(|last| last.id)
        {
            return Err(DownloadError::SlotsMove);
        }
        server.call(&[b"REPLCONF", b"capa", b"one-shard"], |_| ())?;
        return Ok(server);
    }
    Err(DownloadError::Shard { name: shard.name.clone(), problem })
}

/// Receives the files of all shards, and writes the function libraries of the first file and the keys of all files.
struct Joiner<W> {
    output: W,
    header: Vec<u8>,
    checksum: u64,
    length: u64,
    is_first: bool,
    /// Parses the preamble of the current file, which is the part before the keys. It is `None` once the keys have begun.
    preamble: Option<RdbReader>,
    /// Received bytes that have not been written yet. In the preamble, they are an incomplete record. After the preamble, they are the
    /// last bytes received, which are held back because they may be the trailer of the shard's file.
    pending: Vec<u8>,
}

impl<W: Write> Joiner<W> {
    fn new(mut output: W, header: Vec<u8>) -> io::Result<Self> {
        output.write_all(&header)?;
        Ok(Self {
            output,
            checksum: crc64(0, &header),
            length: header.len() as u64,
            header,
            is_first: true,
            preamble: Some(RdbReader::default()),
            pending: Vec::new(),
        })
    }

    fn end_shard(&mut self) {
        self.is_first = false;
        self.preamble = Some(RdbReader::default());
        self.pending.clear();
    }

    fn finish(mut self) -> io::Result<u64> {
        self.output.write_all(&[END])?;
        self.output.write_all(&crc64(self.checksum, &[END]).to_le_bytes())?;
        Ok(self.length + TRAILER_BYTES as u64)
    }

    fn pass_on(&mut self, length: usize) -> io::Result<()> {
        let bytes = self.pending.drain(..length);
        self.checksum = crc64(self.checksum, bytes.as_slice());
        self.length += length as u64;
        self.output.write_all(bytes.as_slice())
    }
}

impl<W: Write> Write for Joiner<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.pending.extend_from_slice(bytes);
        while let Some(reader) = &mut self.preamble {
            let is_header = RdbReader::has_magic(&self.pending);
            let begins_keys = |record| matches!(record, RdbRecord::Select(_) | RdbRecord::End);
            match reader.next(&self.pending).map(|(record, length)| (begins_keys(record), length)) {
                Ok((true, _)) => self.preamble = None,
                Ok((_, length)) if is_header && self.pending[..length] > self.header[..] => {
                    return Err(io::Error::other(
                        "a hash field got an expiry during the export, which needs a newer RDB version; run the export again",
                    ));
                }
                Ok((_, length)) if self.is_first && !is_header => self.pass_on(length)?,
                Ok((_, length)) => _ = self.pending.drain(..length),
                Err(ReadError::Truncated(_)) => return Ok(bytes.len()),
                Err(_) => return Err(io::Error::other("a shard has sent an invalid file")),
            }
        }
        self.pass_on(self.pending.len().saturating_sub(TRAILER_BYTES))?;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.output.flush()
    }
}
