//! The directories of an application's versions, in which a route with `search-versions` looks for missing files.

use rkyv::string::ArchivedString;
use std::path::PathBuf;
use std::sync::Arc;

/// This covers the active version, the canary, and all versions that are kept for rollbacks.
const RELEASES_MAX: usize = 12;

/// The most recently serving version comes first.
#[derive(Clone, Debug, Default)]
pub(crate) struct Releases(pub(crate) Arc<[PathBuf]>);

impl Releases {
    /// A rollback removes a version from the history, but its pages are still open in browsers, so known directories are kept.
    pub(crate) fn update(&mut self, serving: &[ArchivedString], previous: &[ArchivedString]) {
        let parse = |path: &ArchivedString| PathBuf::from(path.as_str());
        let mut all = Vec::new();
        for path in serving.iter().map(parse).chain(self.0.iter().cloned()).chain(previous.iter().map(parse))
        {
            if all.len() < RELEASES_MAX && !all.contains(&path) {
                all.push(path);
            }
        }
        self.0 = all.into();
    }
}
