//! Searches an application's directories for files that nginx would serve differently.

use balancer::Handling;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ffi::{OsStr, OsString};
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Path, PathBuf};
use web::files::Directory;

/// The search of a directory ends after this many entries. Those nearest to the root come first.
const ENTRIES_MAX: usize = 10_000;
/// The number of links that are reported for one directory.
const LINKS_MAX: usize = 5;

/// Remembers the listings, because many applications may serve one directory.
#[derive(Default)]
pub(super) struct DirectorySearch(BTreeMap<PathBuf, Listing>);

struct Listing {
    /// Each link with its target.
    links: Vec<(PathBuf, PathBuf)>,
    /// The entries with each name, and their positions in the search.
    by_name: BTreeMap<OsString, Vec<(usize, PathBuf)>>,
}

impl Listing {
    fn new(root: &Path) -> Self {
        let mut listing = Self { links: Vec::new(), by_name: BTreeMap::new() };
        for (position, (path, is_link)) in entries(root).into_iter().enumerate() {
            let target = is_link.then(|| path.canonicalize().ok()).flatten();
            listing.links.extend(target.map(|target| (path.clone(), target)));
            listing
                .by_name
                .entry(path.file_name().unwrap_or_default().into())
                .or_default()
                .push((position, path));
        }
        listing
    }

    /// Returns the warning for the index file nearest to the root that hides a fallback.
    fn hidden_fallback(&self, directory: &Directory) -> Option<String> {
        directory.fallbacks.iter().find(|fallback| fallback.fixed().is_none())?;
        let found = directory.index.iter().filter_map(|name| {
            let mut files = self.by_name.get(OsStr::new(&**name))?.iter();
            files.find_map(|(position, file)| Some((position, hidden_fallback(directory, file)?)))
        });
        found.min().map(|(_, warning)| warning)
    }
}

impl DirectorySearch {
    /// Returns the warnings for the handlings of one application.
    pub(super) fn find<'a>(&mut self, handlings: impl Iterator<Item = &'a Handling>) -> BTreeSet<String> {
        let mut directories: Vec<&Directory> =
            handlings.filter_map(|handling| Some(&*handling.files.as_ref()?.directory)).collect();
        directories.sort_by_key(|directory| directory.root());
        directories.dedup_by_key(|directory| {
            (directory.root(), &directory.index, &directory.fallbacks, &directory.link_targets)
        });
        // A link's target may have a route of its own.
        let served: BTreeSet<PathBuf> = directories
            .iter()
            .flat_map(|directory| {
                directory.link_targets.iter().map(|target| &**target).chain([directory.root()])
            })
            .filter_map(|path| path.canonicalize().ok())
            .collect();
        let mut warnings = BTreeSet::new();
        for same_root in directories.chunk_by(|a, b| a.root() == b.root()) {
            let root = same_root[0].root();
            let listing = self.0.entry(root.into()).or_insert_with(|| Listing::new(root));
            let outward = listing
                .links
                .iter()
                .filter(|(_, target)| !target.ancestors().any(|path| served.contains(path)));
            warnings.extend(outward.take(LINKS_MAX).map(|(link, target)| {
                format!("the link {} leaves the directory, so it counts as missing: to serve {}, name that directory in link-targets", link.display(), target.display())
            }));
            warnings.extend(same_root.iter().filter_map(|directory| listing.hidden_fallback(directory)));
        }
        warnings
    }
}

/// Lists the entries below `root`, each with whether it is a link. Links are not followed, and names that begin with a dot are skipped.
fn entries(root: &Path) -> Vec<(PathBuf, bool)> {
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
                found.push((entry.path(), entry.file_type().is_ok_and(|kind| kind.is_symlink())));
            }
        }
    }
    found
}

/// Reports an index file that takes the requests for its directory from a fallback such as `{path}.html`.
fn hidden_fallback(directory: &Directory, index: &Path) -> Option<String> {
    let path = Path::new("/").join(index.parent()?.strip_prefix(directory.root()).ok()?);
    path.file_name()?;
    directory.fallbacks.iter().filter(|fallback| fallback.fixed().is_none()).find_map(|fallback| {
        let name = fallback.path_for(path.as_os_str().as_bytes())?;
        let file = directory.root().join(OsStr::from_bytes(&name[1..]));
        file.is_file().then(|| {
            format!("{0} is redirected to {0}/ unless a route rewrites it, because an index precedes the fallback {1}", path.display(), file.display())
        })
    })
}
