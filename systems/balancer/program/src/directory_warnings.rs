//! Searches an application's directories for files that nginx would serve differently.

use balancer::config::Handling;
use std::collections::{BTreeSet, VecDeque};
use std::ffi::OsStr;
use std::fs::DirEntry;
use std::os::unix::ffi::OsStrExt as _;
use std::path::Path;
use web::files::Directory;

/// The search of a directory ends after this many entries. Those nearest to the root come first.
const ENTRIES_MAX: usize = 10_000;
/// The number of links that are reported for one directory.
const LINKS_MAX: usize = 5;

pub(super) fn find<'a>(handlings: impl Iterator<Item = &'a Handling>) -> BTreeSet<String> {
    let mut directories: Vec<&Directory> =
        handlings.filter_map(|handling| Some(&*handling.files.as_ref()?.directory)).collect();
    directories.sort_by_key(|directory| directory.root().to_owned());
    // A link's target may have a route of its own.
    let served: Vec<_> = directories
        .iter()
        .flat_map(|directory| directory.link_targets.iter().map(|target| &**target).chain([directory.root()]))
        .filter_map(|path| path.canonicalize().ok())
        .collect();
    let mut warnings = BTreeSet::new();
    for same_root in directories.chunk_by(|a, b| a.root() == b.root()) {
        let entries = entries(same_root[0].root());
        let links = entries.iter().filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_symlink()));
        let outward = links.filter_map(|link| {
            let target = link.path().canonicalize().ok()?;
            (!served.iter().any(|root| target.starts_with(root))).then(|| {
                format!("the link {} leaves the directory, so it counts as missing: to serve {}, name that directory in link-targets", link.path().display(), target.display())
            })
        });
        warnings.extend(outward.take(LINKS_MAX));
        for directory in same_root {
            warnings.extend(entries.iter().find_map(|entry| hidden_fallback(directory, entry)));
        }
    }
    warnings
}

/// Lists the entries below `root`, without following links. Names that begin with a dot are skipped.
fn entries(root: &Path) -> Vec<DirEntry> {
    let mut found = Vec::new();
    let mut pending = VecDeque::from([root.to_owned()]);
    let mut remaining = ENTRIES_MAX;
    while remaining > 0
        && let Some(directory) = pending.pop_front()
    {
        for entry in directory.read_dir().into_iter().flatten().take(remaining).flatten() {
            remaining -= 1;
            if !entry.file_name().as_bytes().starts_with(b".") {
                pending.extend(entry.file_type().is_ok_and(|kind| kind.is_dir()).then(|| entry.path()));
                found.push(entry);
            }
        }
    }
    found
}

/// Reports an index file that takes the requests for its directory from a fallback such as `{path}.html`.
fn hidden_fallback(directory: &Directory, entry: &DirEntry) -> Option<String> {
    if !directory.index.iter().any(|name| name.as_bytes() == entry.file_name().as_bytes()) {
        return None;
    }
    let path = Path::new("/").join(entry.path().parent()?.strip_prefix(directory.root()).ok()?);
    path.file_name()?;
    directory.fallbacks.iter().filter(|fallback| fallback.fixed().is_none()).find_map(|fallback| {
        let name = fallback.path_for(path.as_os_str().as_bytes())?;
        let file = directory.root().join(OsStr::from_bytes(&name[1..]));
        file.is_file().then(|| {
            format!("{0} is redirected to {0}/ unless a route rewrites it, because an index precedes the fallback {1}", path.display(), file.display())
        })
    })
}
