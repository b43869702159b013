//! Reads from the first fields of an RDB file which program has written it, and when.

use crate::exchange::import::redis_files::RedisFile;
use dht::dumps::DUMP_FIELD;
use std::fs::File;
use std::io::Read as _;
use std::path::Path;

/// The fields of interest are within this many bytes.
const HEADER_BYTES: u64 = 80;
/// The opcode of an auxiliary field, and the prefix of a string that is stored as a 32-bit integer.
const AUX: u8 = 0xfa;
const INT32: u8 = 0xc2;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Origin {
    /// dht has written the file to its own disk.
    Dump,
    /// A client has read the file from dht, as `redis-cli --rdb` does.
    Download,
    /// Redis, Valkey or a tool has written the file, or has appended to it.
    #[default]
    Other,
}

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Header {
    pub(super) origin: Origin,
    /// The Unix time of the file's data. Redis has stored it since version 3.2.
    pub(super) second: Option<u64>,
}

impl Header {
    /// Returns the default if the file is unreadable or in another format.
    pub(super) fn read(path: &Path) -> Self {
        let mut bytes = Vec::new();
        if path.is_file() {
            drop(File::open(path).and_then(|file| file.take(HEADER_BYTES).read_to_end(&mut bytes)));
        }
        let field = |name: &str| {
            let start = [&[AUX, name.len() as u8], name.as_bytes()].concat();
            bytes.windows(start.len()).position(|window| window == start).map(|at| &bytes[at + start.len()..])
        };
        let second = field("ctime").and_then(number);
        let origin = match (field(DUMP_FIELD), field("redis-bits"), second) {
            (Some(_), None, Some(_)) => Origin::Dump,
            (None, None, Some(_)) => Origin::Download,
            _ => Origin::Other,
        };
        Self { origin, second }
    }

    /// Append-only files have a header only while all their data are in the base.
    pub(super) fn of(file: &RedisFile) -> Self {
        let is_empty = |path: &Path| path.metadata().is_ok_and(|file| file.len() == 0);
        match file.parts().as_deref() {
            _ if matches!(file, RedisFile::SingleLog(_)) => Self::default(),
            Ok([base, increments @ ..]) if increments.iter().all(|path| is_empty(path)) => Self::read(base),
            _ => Self::default(),
        }
    }
}

fn number(encoded: &[u8]) -> Option<u64> {
    match encoded.split_first()? {
        (&INT32, rest) => Some(u32::from_le_bytes(*rest.first_chunk()?).into()),
        (length, rest) => str::from_utf8(rest.get(..usize::from(*length))?).ok()?.parse().ok(),
    }
}
