//! Looks at dht's own files, in the directories `era-…`, while no server runs.

use super::stamp::unix_ns;
use dht::dumps::MarkReader;
use machine::{NodeId, Recovered};
use reactor::LogError;
use std::fs;
use std::path::{Path, PathBuf};

/// The log in this data directory.
#[derive(Clone, Copy)]
pub(super) struct OwnLog<'a>(pub(super) &'a Path);

impl OwnLog<'_> {
    /// The only snapshot of an era that has data.
    pub(super) const SNAPSHOT: &'static str = "core-0.snapshot";

    /// Returns the directories, oldest first.
    pub(super) fn eras(self) -> Vec<PathBuf> {
        let mut eras = sorted_entries(self.0);
        eras.retain(|path| path.file_name().is_some_and(|name| name.as_encoded_bytes().starts_with(b"era-")));
        eras
    }

    pub(super) fn files(self) -> impl Iterator<Item = PathBuf> {
        self.eras().into_iter().flat_map(|era| sorted_entries(&era))
    }

    /// Whether a server has run with the directory.
    pub(super) fn is_used(self) -> bool {
        reactor::FirstSnapshot::is_used(self.0).unwrap_or(true)
    }

    /// Whether dht was still writing at this Unix time. Watermarks do not count, because every exit writes them.
    pub(super) fn was_written_since(self, time_ns: u64) -> bool {
        let mut own = self.files().filter(|path| !is_watermark(path)).flat_map(fs::metadata);
        own.any(|own| unix_ns(own.modified()) >= Some(time_ns))
    }

    /// Returns a checksum of the watermarks. It changes when any release that has watermarks writes to the log.
    pub(super) fn digest(self) -> u64 {
        self.files()
            .filter_map(|path| Self::watermark(&path))
            .fold(0, |sum, text| dht::rdb::crc64(sum, text.as_bytes()))
    }

    /// Returns the text of a file if it is a watermark.
    pub(super) fn watermark(path: &Path) -> Option<String> {
        is_watermark(path).then(|| fs::read_to_string(path).ok())?
    }

    /// Whether an era has a snapshot although the fourth field of its watermark denies that.
    pub(super) fn has_snapshot_after_watermark(self) -> bool {
        let snapshots = self.files().filter(|path| path.ends_with(Self::SNAPSHOT));
        let mut watermarks = snapshots.filter_map(|path| Self::watermark(&path.with_extension("watermark")));
        watermarks.any(|text| text.split(' ').nth(3) == Some("0"))
    }

    /// Returns the name for an era of one core that follows all others.
    pub(super) fn next_era_name(self) -> String {
        let number = |era: &PathBuf| era.file_name()?.to_str()?.split('-').nth(1)?.parse::<u32>().ok();
        format!("era-{:04}-of-1", self.eras().iter().filter_map(number).fold(1, u32::max).saturating_add(1))
    }

    /// Passes each snapshot part and record to `take`. Returns where the readable data end, and the error that follows them.
    pub(super) fn read(self, node: NodeId, mut take: impl FnMut(&[u8])) -> (MarkReader, Option<LogError>) {
        let mut end = MarkReader::default();
        let outcome = reactor::read_logs(self.0, node, "dht", dht::LOG_VERSION, &mut |_, stored| {
            let (Recovered::Record(bytes) | Recovered::SnapshotPart(bytes)) = stored;
            end.read(stored);
            take(bytes);
        });
        (end, outcome.err())
    }
}

fn is_watermark(path: &Path) -> bool {
    path.extension().is_some_and(|kind| kind == "watermark")
}

fn sorted_entries(directory: &Path) -> Vec<PathBuf> {
    let mut paths: Vec<_> =
        directory.read_dir().into_iter().flatten().flatten().map(|entry| entry.path()).collect();
    paths.sort();
    paths
}
