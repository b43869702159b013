//! Moves the records that the broker of Ringwise 0.1.6 has stored into the write-ahead log.
//!
//! Its files `0.log`, `1.log` and so on have lines with checksums. The first line has the length up to which the file has been synced.

use ringwise::{fs, wal::Wal};
use std::{io, path::Path};

/// The import syncs after this many records, which bounds its memory.
const UNSYNCED_MAX: usize = 1024;
/// A line has a checksum of eight digits, a space, its text and a line break.
const FRAME_BYTES: usize = 10;

/// A crash may cause a second import of a file. That is harmless, because each record has its offset.
pub(crate) async fn import_old_segments(directory: &Path, wal: &Wal) -> io::Result<()> {
    let mut numbers = Vec::new();
    let mut entries = fs::read_dir(directory).await?;
    while let Some(entry) = entries.next_entry().await? {
        numbers.extend(
            entry.file_name().to_str().and_then(|name| name.strip_suffix(".log")?.parse::<u64>().ok()),
        );
    }
    let Some((first, last)) = numbers.iter().min().zip(numbers.iter().max()) else { return Ok(()) };
    let paths = (*first..=*last).map(|number| directory.join(format!("{number}.log")));
    for path in paths.clone() {
        let damaged =
            || io::Error::other(format!("{path:?} is missing or damaged; restore it from a backup"));
        let bytes = if fs::try_exists(&path).await? { fs::read(&path).await? } else { return Err(damaged()) };
        let lines: Vec<_> = bytes.split_inclusive(|byte| *byte == b'\n').map_while(verify).collect();
        let valid_bytes: usize = lines.iter().map(|text| FRAME_BYTES + text.len()).sum();
        lines
            .first()
            .and_then(|mark| mark.parse().ok())
            .filter(|synced| valid_bytes >= *synced)
            .ok_or_else(damaged)?;
        for records in lines[1..].chunks(UNSYNCED_MAX) {
            records.iter().try_for_each(|record| wal.append(record.as_bytes()).map(drop))?;
            wal.sync().await?;
        }
    }
    for path in paths {
        fs::remove_file(path).await?;
        fs::sync_dir(directory).await?;
    }
    Ok(())
}

fn verify(line: &[u8]) -> Option<&str> {
    let (checksum, text) = str::from_utf8(line).ok()?.strip_suffix('\n')?.split_once(' ')?;
    (checksum == format!("{:08x}", crc32fast::hash(text.as_bytes()))).then_some(text)
}
