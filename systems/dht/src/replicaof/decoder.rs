//! Decodes the bytes from the primary (the Redis server that this node follows with REPLICAOF): the replies of the handshake, the snapshot,
//! and the stream of commands.

use super::batch::{Work, check_database, check_lengths, command_reader, quoted};
use dht_data::config::Limits;
use dht_data::keyspace::upstream::Position;
use dht_data::rdb::read::file::{RdbReader, RdbRecord};
use dht_data::rdb::read::input::ReadError;
use dht_data::rdb::read::value::Decoded;
use wire::Outcome;
use wire::resp::Reader;

/// A batch ends after this many bytes of input, because no core serves keys while the batch is applied.
const BATCH_BYTES: usize = 64 * 1024;
/// The maximum length of one element in the snapshot, or of one transaction in the stream. Each is buffered completely before it is applied.
const UNIT_MAX: usize = u32::MAX as usize;
/// The maximum length of a reply in the handshake.
const LINE_MAX: usize = 4096;
/// The length of a replication ID, and of the mark that ends a diskless snapshot.
const ID_BYTES: usize = 40;

#[derive(Debug)]
pub(super) enum Fault {
    /// The connection or the handshake has failed. A new connection may succeed.
    Link(String),
    /// The primary's data cannot be applied.
    Data(String),
}

#[derive(Debug)]
pub(super) enum Step {
    NeedInput,
    Continue,
    /// PSYNC must be sent now. It cannot be pipelined with the handshake, because the primary refuses PSYNC while earlier replies are
    /// pending.
    RequestSync(Option<Position>),
    FullSync,
    Apply(Work),
}

#[derive(Debug)]
pub(super) struct Decoder {
    buffer: Vec<u8>,
    /// The number of bytes of `buffer` that have been consumed.
    start: usize,
    /// The next attempt to decode needs at least this many unconsumed bytes.
    needed: usize,
    phase: Phase,
    /// The replication ID of the stream, and the offset up to which its commands have been consumed.
    position: Option<Position>,
}

#[derive(Debug)]
enum Phase {
    Login { options: usize },
    Options { left: usize },
    SyncReply,
    SnapshotHeader,
    Snapshot(Box<Snapshot>),
    Commands(Box<Commands>),
}

#[derive(Debug, Default)]
struct Snapshot {
    reader: RdbReader,
    /// The length of the snapshot, if the primary has announced it. Otherwise a mark ends the snapshot.
    length: Option<u64>,
    mark: Vec<u8>,
    consumed: u64,
    database: u8,
    has_begun: bool,
    has_module_data: bool,
}

#[derive(Debug)]
struct Commands {
    reader: Reader,
    /// How many bytes of an unfinished transaction have already been parsed.
    scanned: usize,
    is_in_transaction: bool,
}

impl Decoder {
    /// `options` is the number of REPLCONF requests after the login, and `position` is the point in the primary's stream that this node's
    /// data have reached.
    pub(super) fn new(options: usize, position: Option<Position>) -> Self {
        let phase = Phase::Login { options };
        Self { buffer: Vec::new(), start: 0, needed: 0, phase, position }
    }

    pub(super) fn receive(&mut self, bytes: &[u8]) {
        if self.start > self.unread().len() {
            self.buffer = self.buffer.split_off(core::mem::take(&mut self.start));
        }
        self.buffer.extend_from_slice(bytes);
    }

    fn unread(&self) -> &[u8] {
        &self.buffer[self.start..]
    }

    /// Returns the number of bytes beyond those that the next step needs.
    pub(super) fn backlog(&self) -> usize {
        self.unread().len().saturating_sub(self.needed)
    }

    pub(super) fn received_offset(&self) -> u64 {
        self.position.as_ref().map_or(0, |position| position.offset) + self.unread().len() as u64
    }

    /// Returns how many bytes of the current snapshot have been received, and the snapshot's total length if that is known.
    pub(super) fn snapshot_progress(&self) -> (u64, Option<u64>) {
        let Phase::Snapshot(snapshot) = &self.phase else { return (0, None) };
        (snapshot.consumed + self.unread().len() as u64, snapshot.length)
    }

    pub(super) fn next(&mut self, limits: &Limits) -> Result<Step, Fault> {
        let bytes = &self.buffer[self.start..];
        if bytes.len() > UNIT_MAX {
            return Err(Fault::Data("a key or a transaction of the primary is larger than 4 GiB".to_owned()));
        }
        let (used, step) = match (&mut self.phase, &mut self.position) {
            (Phase::Snapshot(snapshot), Some(position)) => {
                snapshot.next(bytes, &mut self.needed, position, limits).map_err(Fault::Data)?
            }
            (Phase::Commands(commands), Some(position)) => {
                commands.next(bytes, &mut self.needed, position)?
            }
            _ => match bytes.iter().take(LINE_MAX).position(|byte| *byte == b'\n') {
                Some(end) => {
                    (end + 1, self.on_line(String::from_utf8_lossy(&bytes[..end]).into_owned().trim())?)
                }
                None if bytes.len() < LINE_MAX => (0, Step::NeedInput),
                None => return Err(unexpected(bytes)),
            },
        };
        self.start += used;
        if let Step::Apply(Work::Load { end: Some(_), .. }) = step {
            self.begin_commands();
        }
        Ok(step)
    }

    fn begin_commands(&mut self) {
        let commands = Commands { reader: command_reader(), scanned: 0, is_in_transaction: false };
        self.phase = Phase::Commands(Box::new(commands));
    }

    fn on_line(&mut self, line: &str) -> Result<Step, Fault> {
        let words: Vec<&str> = line.split(' ').collect();
        let is_id = |id: &&str| id.len() == ID_BYTES && id.bytes().all(|byte| byte.is_ascii_alphanumeric());
        let number = |word: &str| {
            let number = word.parse::<i64>().ok().and_then(|number| u64::try_from(number).ok());
            number.ok_or_else(|| unexpected(line.as_bytes()))
        };
        self.phase = match (&self.phase, &words[..]) {
            // The primary sends empty lines while it prepares a snapshot.
            (_, [""]) => return Ok(Step::Continue),
            (&Phase::Login { options }, ["+OK" | "+PONG"] | ["-NOPERM", ..]) => {
                Phase::Options { left: options }
            }
            (Phase::Options { left: 1 }, ["+OK"] | ["-ERR", ..]) => {
                self.phase = Phase::SyncReply;
                return Ok(Step::RequestSync(self.position.clone()));
            }
            (Phase::Options { left }, ["+OK"] | ["-ERR", ..]) => Phase::Options { left: left - 1 },
            (Phase::SyncReply, ["+FULLRESYNC", id, offset]) if is_id(id) => {
                self.position = Some(Position { id: (*id).to_owned(), offset: number(offset)?, database: 0 });
                self.phase = Phase::SnapshotHeader;
                return Ok(Step::FullSync);
            }
            (Phase::SyncReply, ["+CONTINUE", new_id @ ..]) if new_id.iter().all(is_id) => {
                let position = self.position.as_mut().ok_or_else(|| unexpected(line.as_bytes()))?;
                // After a failover, the new primary continues the stream under its own ID.
                new_id.iter().for_each(|id| position.id = (*id).to_owned());
                let work = Work::Commands { id: position.id.clone(), bytes: Vec::new() };
                self.begin_commands();
                return Ok(Step::Apply(work));
            }
            (Phase::SnapshotHeader, [header]) if header.starts_with('$') => {
                Phase::Snapshot(Box::new(match header.strip_prefix("$EOF:").filter(is_id) {
                    Some(mark) => Snapshot { mark: mark.into(), ..Snapshot::default() },
                    None => Snapshot { length: Some(number(&header[1..])?), ..Snapshot::default() },
                }))
            }
            _ => return Err(unexpected(line.as_bytes())),
        };
        Ok(Step::Continue)
    }
}

fn unexpected(line: &[u8]) -> Fault {
    let is_about_login =
        [&b"-NOAUTH"[..], b"-WRONGPASS", b"-ERR AUTH"].iter().any(|code| line.starts_with(code));
    Fault::Link(match line {
        // This error is not quoted, because it repeats the command's arguments, which may include the password.
        _ if line.starts_with(b"-ERR unknown command") => {
            "the primary does not offer replication: copy its keys with dht export and dht import".to_owned()
        }
        [b'-', error @ ..] if is_about_login => {
            format!("the primary replies {}: check masterauth and masteruser on this node", quoted(error))
        }
        [b'-', error @ ..] => format!("the primary replies {}", quoted(error)),
        _ => format!("the server is not a Redis primary, because it replies {}", quoted(line)),
    })
}

impl Snapshot {
    /// Decodes the records at the start of `bytes`. Returns the number of bytes consumed, and the next step.
    fn next(
        &mut self,
        bytes: &[u8],
        needed: &mut usize,
        position: &Position,
        limits: &Limits,
    ) -> Result<(usize, Step), String> {
        let (body, is_whole) = match self.length.map(|length| (length - self.consumed) as usize) {
            Some(left) => (&bytes[..left.min(bytes.len())], bytes.len() >= left),
            None => (&bytes[..bytes.len().saturating_sub(ID_BYTES)], bytes.ends_with(&self.mark)),
        };
        if bytes.len() < *needed && !is_whole {
            return Ok((0, Step::NeedInput));
        }
        *needed = 0;
        let (mut keys, mut libraries, mut end) = (Vec::new(), Vec::new(), None);
        let mut used = 0;
        while used < BATCH_BYTES && end.is_none() {
            let (record, piece, length) = match self.reader.next_piece(&body[used..]) {
                Ok(found) => found,
                Err(ReadError::Truncated(_)) if is_whole => {
                    return Err("the snapshot is truncated".to_owned());
                }
                Err(ReadError::Truncated(_)) => {
                    // Each attempt decodes the record from its start. Waiting for twice as much input before the next attempt keeps the
                    // total time linear.
                    *needed = 2 * (bytes.len() - used) + 1;
                    break;
                }
                Err(ReadError::Invalid(why)) => return Err(format!("the snapshot cannot be read: {why}")),
            };
            used += length;
            match record {
                RdbRecord::Select(database) => self.database = check_database(database, limits)?,
                RdbRecord::Key(key) => {
                    match &key.value {
                        Decoded::Unsupported(kind) => Err(format!("dht cannot store {kind}")),
                        value => check_lengths(key.name.len(), value.longest(), limits),
                    }
                    .map_err(|why| {
                        format!("key {} of database {}: {why}", quoted(&key.name), self.database)
                    })?;
                    keys.push((self.database, key.into_owned(), piece));
                    // A piece fills a batch, however well it was compressed.
                    if !piece.is_last {
                        break;
                    }
                }
                RdbRecord::Library(code) => libraries.push(code.into_owned()),
                RdbRecord::ModuleData => self.has_module_data = true,
                RdbRecord::Nothing => {}
                RdbRecord::End if is_whole && used == body.len() => {
                    used += self.mark.len();
                    let database = check_database(self.reader.stream_database, limits)?;
                    end = Some(Position { database, ..position.clone() });
                }
                RdbRecord::End => return Err("the snapshot has bytes after its end".to_owned()),
            }
        }
        self.consumed += used as u64;
        // The old data are kept until there is something to replace them with.
        if keys.is_empty() && libraries.is_empty() && end.is_none() {
            return Ok((used, Step::Continue));
        }
        let is_first = !core::mem::replace(&mut self.has_begun, true);
        Ok((
            used,
            Step::Apply(Work::Load { is_first, keys, libraries, has_module_data: self.has_module_data, end }),
        ))
    }
}

impl Commands {
    /// Finds the complete commands and transactions at the start of `bytes`. Returns their length in bytes, and the next step.
    fn next(
        &mut self,
        bytes: &[u8],
        needed: &mut usize,
        position: &mut Position,
    ) -> Result<(usize, Step), Fault> {
        let mut whole = 0;
        *needed = 0;
        while whole < BATCH_BYTES {
            match self.reader.next(&bytes[self.scanned..]) {
                Outcome::Done { value, used } => {
                    let is = |name: &[u8]| value.get(0).is_some_and(|word| word.eq_ignore_ascii_case(name));
                    self.is_in_transaction = is(b"MULTI") || (self.is_in_transaction && !is(b"EXEC"));
                    self.scanned += used;
                    if !self.is_in_transaction {
                        whole = self.scanned;
                    }
                }
                Outcome::Partial { need } => {
                    *needed = self.scanned - whole + need;
                    break;
                }
                Outcome::Fault(_) => {
                    return Err(Fault::Data("the primary has sent a malformed command".to_owned()));
                }
            }
        }
        if whole == 0 {
            return Ok((0, Step::NeedInput));
        }
        self.scanned -= whole;
        position.offset += whole as u64;
        Ok((whole, Step::Apply(Work::Commands { id: position.id.clone(), bytes: bytes[..whole].to_vec() })))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use core::assert_matches;

    const ID: &str = "0123456789012345678901234567890123456789";
    /// A snapshot without a checksum. It has the key `k` in database 2, and its stream continues in database 3.
    const RDB: &[u8] = b"REDIS0009\xfa\x0erepl-stream-db\xc0\x03\xfe\x02\x00\x01k\x01v\xff\0\0\0\0\0\0\0\0";
    const TRANSACTION: &str = "*1\r\n$5\r\nMULTI\r\n*2\r\n$4\r\nINCR\r\n$4\r\nEXEC\r\n*1\r\n$4\r\nexec\r\n";

    /// Decodes a full sync in pieces of `size` bytes, and describes the batches.
    fn decode(snapshot: &[u8], size: usize) -> Result<Vec<String>, Fault> {
        let handshake = format!("+PONG\r\n-ERR Unrecognized\r\n\n+FULLRESYNC {ID} 7\r\n\n\n");
        let mut decoder = Decoder::new(1, None);
        let mut found = Vec::new();
        let parts = [handshake.as_bytes(), snapshot, TRANSACTION.as_bytes(), &TRANSACTION.as_bytes()[..45]];
        for piece in parts.iter().flat_map(|part| part.chunks(size)) {
            decoder.receive(piece);
            loop {
                match decoder.next(&Limits::default())? {
                    Step::NeedInput => break,
                    Step::Apply(Work::Load { keys, end, .. }) => {
                        found.extend(
                            keys.iter().map(|(database, key, _)| format!("{database} {}", quoted(&key.name))),
                        );
                        found.extend(end.map(|end| format!("{} {}", end.offset, end.database)));
                    }
                    Step::Apply(Work::Commands { bytes, .. }) => {
                        found.push(String::from_utf8_lossy(&bytes).into())
                    }
                    _ => {}
                }
            }
        }
        Ok(found)
    }

    fn framings(rdb: &[u8]) -> [Vec<u8>; 2] {
        [
            [format!("${}\r\n", rdb.len()).as_bytes(), rdb].concat(),
            [format!("$EOF:{ID}\r\n").as_bytes(), rdb, ID.as_bytes()].concat(),
        ]
    }

    #[test]
    fn batches_are_whole_wherever_the_input_is_split() {
        for snapshot in framings(RDB) {
            for size in 1..=snapshot.len() {
                assert_eq!(decode(&snapshot, size).expect("it is valid"), ["2 \"k\"", "7 3", TRANSACTION]);
            }
        }
    }

    #[test]
    fn truncated_snapshot_is_a_fault() {
        for snapshot in (0..RDB.len()).flat_map(|length| framings(&RDB[..length])) {
            assert_matches!(decode(&snapshot, 7), Err(Fault::Data(_)));
        }
    }
}
