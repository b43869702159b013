//! The parts of a request that the lookup of a static file needs after the request's head is gone.

use crate::config::{Files, Rewrite};
use crate::routes::split_script;
use web::files::{Conditions, Found, OpenFile};
use wire::http::path::{encode, normalize};
use wire::http::{Method, RequestHead};

/// The parts of a request that select a file and its response.
#[derive(Debug)]
pub(crate) struct FileRequest {
    pub(crate) files: Files,
    /// The normalized path within the directory. For a script, it ends with the script's name.
    pub(crate) path: Vec<u8>,
    /// The path and the query as the client has sent them.
    pub(crate) target: Box<str>,
    pub(crate) guarded_indexes: Vec<Box<str>>,
    pub(crate) conditions: Conditions,
    pub(crate) is_read: bool,
    pub(crate) is_rewritten: bool,
}

impl FileRequest {
    pub(crate) fn new(
        files: &Files,
        rewrite: Option<&Rewrite>,
        mut path: Vec<u8>,
        guarded_indexes: Vec<Box<str>>,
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
            target,
            guarded_indexes,
            conditions: Conditions::of(&head.fields),
            is_read,
            is_rewritten,
        }
    }

    pub(crate) fn is_script(file: &OpenFile) -> bool {
        file.path.last_chunk::<4>().is_some_and(|end| end.eq_ignore_ascii_case(b".php"))
    }

    /// Returns the status and the URL if the client must be sent to a directory's final slash, or to an index file that has access rules of
    /// its own. The URL is built from the normalized path, so it cannot name another host.
    pub(crate) fn redirect(&self, found: &Found) -> Option<(u16, String)> {
        let (path, query) = self.target.split_at(self.target.find('?').unwrap_or(self.target.len()));
        let index = match found {
            Found::File(file) if self.path.ends_with(b"/") => file.path.strip_prefix(&self.path[..]),
            _ => None,
        };
        let guarded = self.guarded_indexes.iter().find(|name| Some(name.as_bytes()) == index);
        let lacks_slash = match found {
            Found::LacksSlash => true,
            Found::NoIndex => !self.files.falls_back_to_replicas,
            // Removing the prefix `/docs` from the path `/docs` leaves the root.
            Found::File(_) => index.is_some() && self.path == b"/" && !self.is_rewritten,
            Found::Missing => false,
        };
        if guarded.is_none() && !lacks_slash {
            return None;
        }
        let normal = normalize(path).ok()?;
        let (status, suffix) = match guarded {
            Some(name) => (307, &**name),
            None if normal.ends_with(b"/") => return None,
            // Status 308 makes the client send a form to the script again.
            None if !self.is_read && self.files.runs_scripts => (308, "/"),
            None => (301, "/"),
        };
        let mut url = String::new();
        encode(&[&normal, suffix.as_bytes()].concat(), &mut url);
        Some((status, url + query))
    }
}
