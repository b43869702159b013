//! Exports a running server as of one instant, by converting its RDB file into commands.
//!
//! The files of all shards are downloaded into a temporary file, and verified, before anything is written. The server thus never waits for
//! the reader of the output, and a failed download leaves no partial export.

use super::download_error::DownloadError;
use super::output::{LeftOut, Output};
use super::{leader, rdb, shards, source};
use crate::exchange::connection::{Access, Connection};
use crate::exchange::window::Window;
use dht::import::{Loaded, Loader, Piece, RdbReader, RdbRecord, ReadError};
use machine::WallTime;
use reactor::ExitError;
use std::fs::File;
use std::io::{self, Write};
use std::ops::Range;
use wire::resp::Reply;

pub(super) struct Snapshot {
    file: File,
    /// The server's time before the download. This machine's clock must not decide which keys have expired.
    now: WallTime,
    /// A reader that has read a header, and can thus begin at any section.
    reader: RdbReader,
    libraries: Vec<Vec<u8>>,
    sections: Vec<Section>,
}

/// Consecutive records of one database. Each core and each shard has its own sections, but an export lists each database once.
struct Section {
    database: u64,
    bytes: Range<u64>,
}

impl Snapshot {
    pub(super) fn download(mut server: Connection, access: &Access<'_>) -> Result<Self, DownloadError> {
        let now_ms = server.call(&[b"TIME"], source::time)?.map_err(DownloadError::other)?;
        // A failed save would stop the writes of that Redis, and a successful one would leave a dump for a cache to load.
        if saves_for_download(&mut server)? {
            return Err(DownloadError::other(
                "the server would overwrite its dump.rdb, because repl-diskless-sync is off: set it to yes",
            ));
        }
        let mut file = temporary_file()?;
        let mut lengths = Vec::new();
        let mut copy = |mut node| rdb::copy(&mut node, &mut file).map(|length| lengths.push(length));
        match server.shard_map()? {
            // A recovered shard may still hold the keys of slots that it has given away.
            Some(map) if map.shards.iter().any(|shard| shard.recovering) => {
                return Err(DownloadError::other("a shard is being recovered"));
            }
            Some(map) => shards::each_leader(&map, access, copy)?,
            None => copy(leader::connect(server, access)?)?,
        }
        let now = WallTime::from_millis(now_ms as u64);
        let mut snapshot =
            Self { file, now, reader: RdbReader::default(), libraries: Vec::new(), sections: Vec::new() };
        let mut start = 0;
        for length in lengths {
            snapshot.index(start..start + length)?;
            start += length;
        }
        snapshot.sections.sort_by_key(|section| section.database);
        Ok(snapshot)
    }

    /// Verifies one RDB file, and records its sections. All shards have the same libraries, so only those of the first file are kept.
    fn index(&mut self, bytes: Range<u64>) -> Result<(), ExitError> {
        let is_first = bytes.start == 0;
        let mut section: Option<Section> = None;
        let mut has_ended = false;
        self.reader = RdbReader::default();
        read(&self.file, bytes, &mut self.reader, |record, _, end| {
            has_ended = matches!(record, RdbRecord::End);
            match (record, &mut section) {
                (RdbRecord::Select(database), section) => {
                    self.sections.extend(section.replace(Section { database, bytes: end..end }));
                }
                (RdbRecord::Key(_), Some(section)) => section.bytes.end = end,
                (RdbRecord::Key(_), None) => return Err(unreadable("a key has no database")),
                (RdbRecord::Library(code), _) if is_first => self.libraries.push(code.into_owned()),
                (RdbRecord::Library(_) | RdbRecord::ModuleData | RdbRecord::Nothing | RdbRecord::End, _) => {}
            }
            Ok(())
        })?;
        self.sections.extend(section);
        if has_ended { Ok(()) } else { Err(unreadable(TRUNCATED)) }
    }

    /// Writes the libraries and the keys. Only one key is in memory at a time.
    pub(super) fn write(mut self, output: &mut Output<impl Write>) -> Result<LeftOut, ExitError> {
        self.libraries.iter().try_for_each(|code| output.library(code))?;
        let mut loader = Loader::new(self.now);
        let mut left_out = LeftOut::default();
        for Section { database, bytes } in self.sections {
            read(&self.file, bytes, &mut self.reader, |record, piece, _| {
                let RdbRecord::Key(key) = record else { return Ok(()) };
                loader.assemble(&key, piece, unreadable, |loaded| {
                    write_key(loaded, database, output, &mut left_out)
                })
            })?;
        }
        Ok(left_out)
    }
}

/// Whether SYNC makes the server write its `dump.rdb`. dht never does so, although it reports the setting of its redis.conf.
fn saves_for_download(server: &mut Connection) -> Result<bool, ExitError> {
    let is_no = |reply: Reply<'_>| matches!(reply, Reply::Array(words) if words.iter().any(|word| matches!(word, Reply::Bulk(b"no"))));
    let is_dht = |reply: Reply<'_>| matches!(reply, Reply::Bulk(text) if String::from_utf8_lossy(text).contains("ringwise_version:"));
    Ok(server.call(&[b"CONFIG", b"GET", b"repl-diskless-sync"], is_no)?
        && !server.call(&[b"INFO", b"server"], is_dht)?)
}

/// A minimal container has no directory for temporary files. The working directory then serves, unless a server's log needs its space.
fn temporary_file() -> io::Result<File> {
    tempfile::tempfile().or_else(|error| match reactor::FirstSnapshot::is_used(".".as_ref()) {
        Ok(false) => tempfile::tempfile_in(".").map_err(|_| error),
        Ok(true) | Err(_) => Err(error),
    })
}

fn write_key(
    loaded: Loaded<'_>,
    database: u64,
    output: &mut Output<impl Write>,
    left_out: &mut LeftOut,
) -> Result<(), ExitError> {
    let mut written = Ok(());
    match loaded {
        Loaded::Key(key) => {
            output.begin_key(database)?;
            key.each_request(|words| {
                // Redis 7 and Valkey must be able to load the export of a running server, and they lack this command.
                if words[0] == b"XIDMPRECORD" {
                    left_out.add_idempotence_id();
                } else {
                    written = output.request(words);
                }
                written.is_ok()
            });
        }
        Loaded::Unsupported { name, description } => {
            let type_name = description.strip_prefix("values of the module type ");
            let type_name = type_name.unwrap_or_else(|| description.trim_end_matches('s'));
            left_out.add_other_type(name, &format!("its type is {type_name}"));
        }
        Loaded::Expired => {}
    }
    written
}

/// Passes each record in a part of the file to `visit`, with the position of its end.
fn read(
    file: &File,
    bytes: Range<u64>,
    reader: &mut RdbReader,
    mut visit: impl FnMut(RdbRecord<'_>, Piece, u64) -> Result<(), ExitError>,
) -> Result<(), ExitError> {
    let mut window = Window::new(file, bytes);
    // The last piece of a key can be empty.
    let mut is_within_key = false;
    while window.remaining() > 0 || is_within_key {
        match reader.next_piece(window.unread()) {
            Ok((record, piece, length)) => {
                visit(record, piece, window.position() + length as u64)?;
                window.consume(length);
                is_within_key = !piece.is_last;
            }
            Err(ReadError::Truncated(missing)) => {
                if !window.extend(missing).map_err(|error| unreadable(&error.to_string()))? {
                    return Err(unreadable(TRUNCATED));
                }
            }
            Err(ReadError::Invalid(reason)) => return Err(unreadable(&reason)),
        }
    }
    Ok(())
}

const TRUNCATED: &str = "it is truncated";

fn unreadable(reason: &str) -> ExitError {
    ExitError::unreadable(format!("the server's snapshot cannot be read: {reason}"))
}
