//! The parts of a request that the lookup of a static file needs after the request's head is gone.

use crate::config::{Files, Rewrite};
use crate::routes::split_script;
use std::sync::Arc;
use web::files::{Conditions, Found, OpenFile};
use wire::http::path::{encode, normalize};
use wire::http::{Method, RequestHead};

/// The parts of a request that select a file and its response.
#[derive(Debug)]
pub(crate) struct FileRequest {
    pub(crate) files: Arc<Files>,
    /// The normalized path within the directory. For a script, it ends with the script's name.
    pub(crate) path: Vec<u8>,
    /// The path and the query as the client has sent them. After an internal redirect, there is no URL that the client may see.
    pub(crate) target: Option<Box<str>>,
    pub(crate) conditions: Conditions,
    pub(crate) is_read: bool,
    pub(crate) is_rewritten: bool,
}

impl FileRequest {
    pub(crate) fn new(
        files: &Arc<Files>,
        rewrite: Option<&Rewrite>,
        mut path: Vec<u8>,
        head: &RequestHead<'_>,
    ) -> Self {
        if files.runs_scripts {
            path.truncate(split_script(&path).map_or(path.len(), |(script, _)| script.len()));
        }
        let target = match head.query() {
            Some(query) => [head.path(), "?", query].concat().into(),
            None => head.path().into(),
        };
        let is_rewritten = matches!(rewrite, Some(Rewrite::Replace(_)));
        let is_read = matches!(head.method, Method::Get | Method::Head);
        Self {
            files: files.clone(),
            path,
            target: Some(target),
            conditions: Conditions::of(&head.fields),
            is_read,
            is_rewritten,
        }
    }

    /// Returns the name of a file if it is the index of the directory that the client has named.
    fn index_name<'a>(&self, file: &'a OpenFile) -> Option<&'a [u8]> {
        file.path.strip_prefix(&self.path[..]).filter(|_| self.path.ends_with(b"/") && !self.is_rewritten)
    }

    /// Whether the file stands in for every missing one. A fallback such as `{path}.html` is the requested content instead.
    pub(crate) fn is_substitute(&self, file: &OpenFile) -> bool {
        file.is_fallback
            && self.files.directory.fallbacks.iter().any(|fallback| fallback.fixed() == Some(&file.path[..]))
    }

    /// Returns the URL of an index file.
    pub(crate) fn index_url(&self, file: &OpenFile) -> Option<String> {
        let name = self.index_name(file).filter(|_| !file.is_fallback)?;
        self.url(|path| Some([path, name].concat()))
    }

    /// Returns the status and the URL if the client must be sent to a directory's final slash.
    pub(crate) fn redirect(&self, found: &Found) -> Option<(u16, String)> {
        let lacks_slash = match found {
            Found::LacksSlash => true,
            Found::NoIndex => !self.files.falls_back_to_replicas,
            // Removing the prefix `/docs` from the path `/docs` leaves the root.
            Found::File(file) => self.path == b"/" && self.index_name(file).is_some(),
            Found::Missing => false,
        };
        if !lacks_slash {
            return None;
        }
        // Status 308 makes the client send a form to the script again.
        let status = if !self.is_read && self.files.runs_scripts { 308 } else { 301 };
        Some((status, self.url(|path| (!path.ends_with(b"/")).then(|| [path, b"/"].concat()))?))
    }

    /// Returns the target with a changed path. The URL is built from the normalized path, so it cannot name another host.
    fn url(&self, change: impl FnOnce(&[u8]) -> Option<Vec<u8>>) -> Option<String> {
        let target = self.target.as_ref()?;
        let (path, query) = target.split_at(target.find('?').unwrap_or(target.len()));
        let mut url = String::new();
        encode(&change(&normalize(path).ok()?)?, &mut url);
        Some(url + query)
    }
}
