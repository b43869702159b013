//! A marker file that reveals whether a data directory is a copy, and which files of the log belong to that copy.
//!
//! The marker holds its own [`Identity`], which no copy preserves.

use super::durable;
use super::own_log::OwnLog;
use super::stamp::Identity;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::Write as _;
use std::path::{Path, PathBuf};

/// The JSON of this file is a stored format.
const NAME: &str = "log-origin";

#[derive(Serialize, Deserialize)]
pub(super) struct Marker {
    #[serde(flatten)]
    identity: Identity,
    /// The names of the log's directories. Only a start adds one.
    eras: Vec<PathBuf>,
    /// After an exit, the files in those directories, with the text of each watermark.
    files: Option<BTreeMap<PathBuf, Option<String>>>,
}

impl Marker {
    /// Errors are ignored, because a full disk must not prevent a start. Without a marker, any damage is refused.
    pub(super) fn write(log: OwnLog<'_>, has_exited: bool) {
        let eras = log.eras().iter().map(|path| relative(log, path)).collect();
        let files = has_exited
            .then(|| log.files().map(|path| (relative(log, &path), OwnLog::watermark(&path))).collect());
        let write = |file: &mut File| {
            let identity = Identity::of(&file.metadata()?);
            file.write_all(&serde_json::to_vec(&Self { identity, eras, files })?)
        };
        if durable::replace(log.0, NAME, write).is_err() {
            drop(fs::remove_file(log.0.join(NAME)));
        }
    }

    /// Returns the marker if it is a copy.
    pub(super) fn of_copy(log: OwnLog<'_>) -> Option<Self> {
        let path = log.0.join(NAME);
        let marker: Self = serde_json::from_slice(&fs::read(&path).ok()?).ok()?;
        (!marker.identity.matches(&path.metadata().ok()?)).then_some(marker)
    }

    /// Early releases wrote no marker, so their directories may be copies too.
    pub(super) fn is_missing(log: OwnLog<'_>) -> bool {
        !log.0.join(NAME).exists()
    }

    pub(super) fn has_exited(&self) -> bool {
        self.files.is_some()
    }

    /// Returns the eras and files that the original did not have. They were in the directory that it was copied over.
    pub(super) fn leftovers(&self, log: OwnLog<'_>) -> Vec<PathBuf> {
        // An earlier release uses the log without updating the marker.
        let has_changed =
            |(path, text): (&PathBuf, &Option<String>)| OwnLog::watermark(&log.0.join(path)) != *text;
        if self.eras.last().is_none_or(|era| !log.0.join(era).exists())
            || self.files.iter().flatten().any(has_changed)
        {
            return Vec::new();
        }
        let is_own_era = |era: &Path| self.eras.contains(&relative(log, era));
        let is_own_file =
            |path: &Path| self.files.as_ref().is_none_or(|files| files.contains_key(&relative(log, path)));
        let files = log.files().filter(|path| path.parent().is_some_and(is_own_era) && !is_own_file(path));
        files.chain(log.eras().into_iter().filter(|era| !is_own_era(era))).collect()
    }
}

fn relative(log: OwnLog<'_>, path: &Path) -> PathBuf {
    path.strip_prefix(log.0).unwrap_or(path).to_owned()
}
