//! Finds the rules for the file or script that answers a request.
//!
//! Routes match the paths of requests, but an index, a fallback, a rewrite or a link can bring a request to a file that its path does not
//! name. An *address* of a file is a path that does name it. The request must also pass the guards of each address.

use super::guards::Kind;
use super::mounts::Mount;
use super::{Routes, Selection, passes_to_scripts};
use crate::config::{InnerRoute, Rewrite};
use crate::routes::Comparison::{Exact, Loose};
use crate::routes::{Guard, split_script};
use wire::http::RequestHead;

/// No file has this name, so a route that matches it in a directory is meant for the whole directory.
const ANY_NAME: &[u8] = b"/\0";

/// The file that answers a request. Its paths are within the directory of the request's route.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Answer<'a> {
    pub(crate) path: &'a [u8],
    pub(crate) link_target: Option<&'a [u8]>,
    /// The absolute path, if links have led to another directory.
    pub(crate) outside: Option<&'a [u8]>,
    pub(crate) is_fallback: bool,
    /// Whether the file is run as a script.
    pub(crate) runs: bool,
}

struct Address {
    path: Vec<u8>,
    /// For an address in another mount, the address there of [`ANY_NAME`] in the request's directory. An operator who serves a directory
    /// twice wants different guards for it, so a guard for the whole directory does not carry over.
    directory: Option<Vec<u8>>,
}

impl Routes {
    /// Whether the file that answers a request can make a difference.
    pub(crate) fn examines_answers(&self, selection: &Selection) -> bool {
        self.own() > 0
            && self
                .mount_of(selection)
                .is_some_and(|mount| mount.runs_scripts || self.guards.depends_on_routes())
    }

    fn mount_of(&self, selection: &Selection) -> Option<&Mount> {
        self.mounts.of_route(selection.route).next()
    }

    /// Whether a static file has no further guards, whatever the request's headers. This spares most requests the search.
    pub(crate) fn plainly_adds_no_guard(&self, selection: &Selection, answer: &Answer<'_>) -> bool {
        let Some(own) = self.mount_of(selection) else { return false };
        let has_one_address = |file: &[u8]| {
            original_of(file).is_none()
                && self.mounts.roots_of(&[&own.root, file].concat()).all(|root| root == own.root)
        };
        let is_covered = |target: &[u8]| {
            let found = self.matching_path(&[&self.stripped, target].concat());
            self.handling(selection.route).rewrite.is_none()
                && has_one_address(target)
                && found
                    .exact
                    .iter()
                    .chain(&found.loose)
                    .all(|route| self.guards.are_among(*route, &selection.guards))
        };
        !answer.runs
            && split_script(&selection.path).is_none()
            && without_volume_version(answer.path) == answer.path
            && selection.rewritten.is_none()
            && selection.path.strip_prefix(&*self.stripped) == Some(answer.path)
            && has_one_address(answer.path)
            && answer.outside.is_none_or(|location| self.mounts.roots_of(location).next().is_none())
            && answer
                .link_target
                .map(without_volume_version)
                .is_none_or(|target| target == answer.path || is_covered(target))
    }

    /// Returns the guards of a file that the request does not have yet.
    pub(crate) fn further_guards(
        &self,
        head: &RequestHead<'_>,
        selection: &Selection,
        answer: &Answer<'_>,
    ) -> Vec<Guard> {
        let mut guards = Vec::new();
        if !self.guards.depends_on_routes() {
            return guards;
        }
        // `select` has found the guards for this path.
        let named = split_script(&selection.path).map_or(&selection.path[..], |(script, _)| script);
        for Address { path, directory } in
            self.addresses(selection, answer).iter().filter(|each| each.path != named)
        {
            let found = self.matching(head, path);
            for (routes, comparison) in [(found.exact, Exact), (found.loose, Loose)] {
                let matches = |route: usize, path: &[u8]| {
                    self.routes[route].matcher.matches(head, self.is_https, path, comparison)
                };
                let is_waived = |kind: &Kind, route| {
                    directory.as_ref().is_some_and(|directory| matches(route, directory))
                        || self.has_exception(head, selection, answer, kind, route)
                };
                self.guards.add_unless(&routes, is_waived, &mut guards);
                // The request's own route would not handle this address, so its exception does not cover the file.
                if routes.contains(&selection.route)
                    && let Some(pair) = self.inheriting(&routes, selection)
                {
                    self.guards.add_unless(&pair, |kind, _| is_waived(kind, pair[0]), &mut guards);
                }
            }
        }
        guards.retain(|guard| !selection.guards.contains(guard));
        guards
    }

    /// Whether the request has an exception from a guard of the route `guarding` that is meant for this answer too.
    fn has_exception(
        &self,
        head: &RequestHead<'_>,
        selection: &Selection,
        answer: &Answer<'_>,
        kind: &Kind,
        guarding: usize,
    ) -> bool {
        let matches =
            |route: usize, path: &[u8]| self.routes[route].matcher.matches(head, self.is_https, path, Exact);
        let Some(deciding) = kind.first(&self.matching(head, &selection.path).exact) else { return false };
        let is_handling = deciding == selection.route;
        let is_overridden = matches(guarding, &selection.path);
        let is_for_pages = !self.is_for_files(deciding, selection);
        if answer.is_fallback {
            let is_named = is_handling && self.names_fallback(deciding, answer) && deciding < guarding;
            is_named || (is_overridden && is_for_pages)
        } else if selection.rewritten.is_none() {
            is_overridden
        } else if is_handling {
            let target = [&self.stripped, &self.inner_path(selection)[..]].concat();
            is_overridden || matches(guarding, split_script(&target).map_or(&target, |(script, _)| script))
        } else {
            // An exception for `\.css$` does not open the page or script to which another route rewrites `/api/x.css`.
            let is_replaced = matches!(self.handling(selection.route).rewrite, Some(Rewrite::Replace(_)));
            is_overridden
                && (is_for_pages || !is_replaced || file_name(&selection.path) == file_name(answer.path))
        }
    }

    /// Whether a route names this very file as its fallback. With `{path}`, the client chooses the file.
    fn names_fallback(&self, route: usize, answer: &Answer<'_>) -> bool {
        self.routes[route].names_fallback
            && self.handling(route).files.as_ref().is_none_or(|files| {
                files.directory.fallbacks.iter().any(|fallback| fallback.fixed() == Some(answer.path))
            })
    }

    fn is_for_files(&self, route: usize, selection: &Selection) -> bool {
        self.routes[route].file_paths.as_ref().is_some_and(|paths| paths.matches_path(&selection.path, Exact))
    }

    /// Whether a script answers a request whose route expects a static file.
    pub(crate) fn replaces_file(&self, selection: &Selection, answer: &Answer<'_>) -> bool {
        answer.is_fallback
            && !self.routes[selection.route].names_fallback
            && self.is_for_files(selection.route, selection)
    }

    /// Whether a request reaches HTTP replicas only if the static file that its route expects is missing.
    pub(crate) fn forwards_missing_file(&self, selection: &Selection) -> bool {
        self.handling(selection.route).files.as_ref().is_some_and(|files| files.falls_back_to_replicas)
            && self.is_for_files(selection.route, selection)
    }

    fn addresses(&self, selection: &Selection, answer: &Answer<'_>) -> Vec<Address> {
        let mut addresses = Vec::new();
        let Some(own) = self.mount_of(selection) else { return addresses };
        let names = answer.link_target.into_iter().chain([answer.path]).map(without_volume_version);
        for file in names.clone().chain(names.filter_map(original_of)) {
            addresses
                .extend(self.own_addresses(selection, file).map(|path| Address { path, directory: None }));
            let is_other = |(mount, _): &(&Mount, _)| {
                (mount.root != own.root || selection.rewritten.is_some())
                    && (mount.runs_scripts || !answer.runs)
            };
            for (mount, path) in self.mounts_with(&[&own.root, file].concat()).filter(is_other) {
                addresses.push(Address { path, directory: mount.address(own, ANY_NAME) });
            }
        }
        for location in answer.outside.into_iter().chain(answer.outside.and_then(original_of)) {
            addresses.extend(self.mounts_with(location).map(|(_, path)| Address { path, directory: None }));
        }
        addresses
    }

    /// Returns the mounts that serve the file with this absolute path, each with the file's address.
    fn mounts_with(&self, location: &[u8]) -> impl Iterator<Item = (&Mount, Vec<u8>)> {
        self.mounts.serving(location, |address| self.matching_path(address).exact).into_iter()
    }

    /// Returns the addresses of a file in the request's route, and in the application if the route rewrites paths within its directory.
    fn own_addresses(&self, selection: &Selection, file: &[u8]) -> impl Iterator<Item = Vec<u8>> {
        let handling = self.handling(selection.route);
        let in_route = handling.rewrite.as_ref().and_then(|rewrite| match rewrite {
            Rewrite::StripPrefix => {
                Some([self.routes[selection.route].matcher.prefix_of(&selection.path), file].concat())
            }
            Rewrite::Replace(_) => {
                // The template has kept the end of the path, and would do so for the file too.
                let inner = self.inner_path(selection);
                let kept = inner
                    .iter()
                    .rev()
                    .zip(selection.path.iter().rev())
                    .take_while(|(new, old)| new == old)
                    .count();
                let rest = file.strip_prefix(&inner[..inner.len() - kept])?;
                Some([&selection.path[..selection.path.len() - kept], rest].concat())
            }
        });
        let is_in_application = handling.rewrite.is_none() || !self.has_other_files(handling);
        in_route.into_iter().chain(is_in_application.then(|| [&self.stripped, file].concat()))
    }

    /// Whether a script may run. It may not in a directory that a route serves as static files, whichever route handles the request.
    pub(crate) fn may_run(&self, head: &RequestHead<'_>, selection: &Selection, answer: &Answer<'_>) -> bool {
        let Some(own) = self.mount_of(selection).filter(|mount| mount.runs_scripts) else { return false };
        let route = &self.routes[selection.route];
        let is_replaced = matches!(route.config.handling.rewrite, Some(Rewrite::Replace(_)));
        let is_misled = split_script(&selection.path).is_some_and(|(script, info)| {
            !passes_to_scripts(route)
                && (!is_replaced || file_name(script) == file_name(answer.path))
                && route.matcher.is_misled_by(script, info)
        });
        let is_static = |file: &[u8]| {
            let address = [&self.stripped, file].concat();
            let covers = |mount: &Mount| {
                let matcher = &self.routes[mount.route].matcher;
                let has_path = |path: &[u8]| {
                    mount.address(own, path).is_some_and(|path| matcher.matches_path(&path, Exact))
                };
                // A route for all remaining paths leaves the scripts to the routes before it.
                let is_for_all = matcher.matches_path(&[&self.stripped, ANY_NAME].concat(), Exact);
                let is_covered = (has_path(file) && !has_path(ANY_NAME))
                    || (matcher.matches(head, self.is_https, &address, Exact) && !is_for_all);
                is_covered
                    && !self.routes[..mount.route]
                        .iter()
                        .any(|earlier| names_script(earlier, head, self.is_https, &address))
            };
            let location = [&own.root, file].concat();
            let by_file = self.mounts_with(&location).map(|(mount, _)| mount);
            let by_address =
                self.matching_path(&address).exact.into_iter().flat_map(|route| self.mounts.of_route(route));
            by_file.chain(by_address).any(|mount| !mount.runs_scripts && covers(mount))
        };
        !is_misled
            && answer
                .outside
                .is_none_or(|location| self.mounts_with(location).all(|(mount, _)| mount.runs_scripts))
            && !is_static(answer.path)
            && !answer.link_target.map(without_volume_version).is_some_and(is_static)
    }
}

/// Kubernetes links each name in a volume into a directory such as `..2026_01_31_12_00_00.123`, which is not part of the file's address.
fn without_volume_version(path: &[u8]) -> &[u8] {
    let [b'/', b'.', b'.', b'0'..=b'9', rest @ ..] = path else { return path };
    rest.iter().position(|byte| *byte == b'/').map_or(path, |slash| &rest[slash..])
}

/// Returns the file whose content a precompressed copy has.
fn original_of(path: &[u8]) -> Option<&[u8]> {
    [".br", ".gz", ".zst"].iter().find_map(|extension| path.strip_suffix(extension.as_bytes()))
}

fn file_name(path: &[u8]) -> Option<&[u8]> {
    path.rsplit(|byte| *byte == b'/').next()
}

/// Whether a route runs this very script, and not also those with similar names.
fn names_script(route: &InnerRoute, head: &RequestHead<'_>, is_https: bool, address: &[u8]) -> bool {
    let Some((script, _)) = split_script(address) else { return false };
    let stem = script.len() - ".php".len();
    let similar = [&script[..stem], &script[stem - 1..]].concat();
    route.config.handling.files.as_ref().is_none_or(|files| files.runs_scripts)
        && route.matcher.matches(head, is_https, script, Exact)
        && !route.matcher.matches_path(&similar, Exact)
}
