//! The directories that routes serve, indexed so that a request examines only those that contain its file.

use crate::config::{InnerRoute, Rewrite};
use crate::routes::PathCondition;
use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

/// A directory that a route serves below a prefix. Neither path has a final slash.
#[derive(Debug)]
pub(super) struct Mount {
    pub(super) route: usize,
    /// This is `None` if the route rewrites paths, so that a file has no known address in it.
    prefix: Option<Vec<u8>>,
    pub(super) root: Vec<u8>,
    pub(super) runs_scripts: bool,
}

impl Mount {
    fn all(routes: &[InnerRoute], stripped: &[u8]) -> Vec<Self> {
        let mut mounts = Vec::new();
        for (route, InnerRoute { matcher, config, .. }) in routes.iter().enumerate() {
            let handling = &config.handling;
            let (root, runs_scripts) = match (&handling.files, &handling.fastcgi) {
                (Some(files), _) => (files.directory.root(), files.runs_scripts),
                (None, Some(fastcgi)) => (fastcgi.root.as_deref().unwrap_or_default().as_ref(), true),
                (None, None) => continue,
            };
            let mut root = root.iter().collect::<PathBuf>().into_os_string().into_encoded_bytes();
            root.pop_if(|last| *last == b'/');
            let prefixes = match handling.rewrite {
                None => vec![Some(stripped)],
                Some(Rewrite::StripPrefix) => {
                    matcher.paths.iter().map(PathCondition::prefix).map(Some).collect()
                }
                Some(Rewrite::Replace(_)) => vec![None],
            };
            mounts.extend(prefixes.into_iter().map(|prefix| Self {
                route,
                prefix: prefix.map(Vec::from),
                root: root.clone(),
                runs_scripts,
            }));
        }
        mounts
    }

    /// Returns the address of a file that has `path` in another mount.
    pub(super) fn address(&self, other: &Self, path: &[u8]) -> Option<Vec<u8>> {
        let location = [&other.root, path].concat();
        let inner = location.strip_prefix(&self.root[..]).filter(|inner| inner.starts_with(b"/"))?;
        Some([self.prefix.as_ref()?, inner].concat())
    }
}

#[derive(Debug)]
pub(super) struct Mounts {
    /// In the order of their routes.
    all: Vec<Mount>,
    /// The prefixes below which each root is served.
    prefixes: BTreeMap<Vec<u8>, BTreeSet<Vec<u8>>>,
}

impl Mounts {
    pub(super) fn new(routes: &[InnerRoute], stripped: &[u8]) -> Self {
        let all = Mount::all(routes, stripped);
        let mut prefixes = BTreeMap::<_, BTreeSet<_>>::new();
        for mount in &all {
            prefixes.entry(mount.root.clone()).or_default().extend(mount.prefix.clone());
        }
        Self { all, prefixes }
    }

    pub(super) fn of_route(&self, route: usize) -> impl Iterator<Item = &Mount> {
        let first = self.all.partition_point(|mount| mount.route < route);
        self.all[first..].iter().take_while(move |mount| mount.route == route)
    }

    /// Returns the roots that contain the file with this absolute path.
    pub(super) fn roots_of<'a>(&self, location: &'a [u8]) -> impl Iterator<Item = &'a [u8]> {
        let parents = (0..location.len()).filter(|end| location[*end] == b'/').map(|end| &location[..end]);
        parents.filter(|parent| self.prefixes.contains_key(*parent))
    }

    /// Returns the mounts that serve the file with this absolute path, in order, each with the file's address. `routes_for` returns
    /// the routes that match an address.
    pub(super) fn serving(
        &self,
        location: &[u8],
        routes_for: impl Fn(&[u8]) -> Vec<usize>,
    ) -> Vec<(&Mount, Vec<u8>)> {
        let mut found = Vec::new();
        for root in self.roots_of(location) {
            for prefix in &self.prefixes[root] {
                let address = [prefix, &location[root.len()..]].concat();
                let mounts = routes_for(&address).into_iter().flat_map(|route| self.of_route(route));
                let mounts =
                    mounts.filter(|mount| mount.root == root && mount.prefix.as_ref() == Some(prefix));
                found.extend(mounts.map(|mount| (mount, address.clone())));
            }
        }
        found.sort_by_key(|(mount, _)| mount.route);
        found
    }
}
