//! The handler that serves a directory.
//!
//! On real cores, it uses the thread pool only for data that the kernel has not cached. In a simulation it always uses the pool, so that
//! the state of the kernel's caches cannot change the order of events.

use super::error::HttpError;
use super::handle::Core;
use super::request::Request;
use super::response::Response;
use crate::task::try_spawn_blocking;
use std::path::PathBuf;
use std::sync::Arc;
use web::encoding::Encodings;
use web::files::{Conditions, Directory, FileBody, FileResponse, Found, Next};
use wire::http::path::{encode, normalize};

pub(super) struct Files {
    /// The prefix without a final slash.
    prefix: &'static str,
    directory: Arc<Directory>,
}

impl Files {
    #[track_caller]
    pub(super) fn new(prefix: &'static str, directory: PathBuf) -> Self {
        assert!(!prefix.contains('{'), "the prefix {prefix} of a directory must not have parameters");
        Self { prefix: prefix.trim_end_matches('/'), directory: Arc::new(Directory::new(directory)) }
    }

    /// Returns the path pattern of the route. The text is leaked, because the routing table needs static patterns.
    pub(super) fn pattern(&self) -> &'static str {
        format!("{}/{{path..}}", self.prefix).leak()
    }

    pub(super) async fn respond<S: 'static>(
        &self,
        request: &Request,
        core: Core<S>,
    ) -> Result<Response, HttpError> {
        let path = request.path().strip_prefix(self.prefix).and_then(|rest| normalize(rest).ok());
        let path = path.ok_or_else(|| HttpError::new(400, "the path is invalid"))?;
        let encodings = Encodings::parse(request.header("accept-encoding").unwrap_or_default().as_bytes());
        match self.find(&path, encodings, &core).await? {
            Found::File(file) => {
                let headers = request.headers().map(|(name, value)| (name.as_bytes(), value.as_bytes()));
                Ok(file_response(Conditions::from_headers(headers).respond(file), core))
            }
            Found::LacksSlash => {
                // The normalized path has no repeated slashes, so the location cannot name another host.
                let mut location = self.prefix.to_owned();
                encode(&path, &mut location);
                let query = request.query_string();
                let separator = if query.is_empty() { "" } else { "?" };
                Ok(Response::redirect(format!("{location}/{separator}{query}")).status(301))
            }
            Found::NoIndex | Found::Missing => Err(HttpError::new(404, "there is nothing here")),
        }
    }

    async fn find<S: 'static>(
        &self,
        path: &[u8],
        encodings: Encodings,
        core: &Core<S>,
    ) -> Result<Found, HttpError> {
        if !core.local.is_simulated
            && let Some(found) = self.directory.find_cached(path, encodings)
        {
            return Ok(found);
        }
        let directory = self.directory.clone();
        let path = path.to_vec();
        let found = try_spawn_blocking(move || directory.find(&path, encodings)).await?;
        found
            .map_err(|error| format!("cannot serve from {}: {error}", self.directory.root().display()).into())
    }
}

fn file_response<S: 'static>(file: FileResponse, core: Core<S>) -> Response {
    let mut headers = Vec::new();
    file.for_each_field(|name, value| headers.push((name, String::from_utf8_lossy(value).into_owned())));
    let FileResponse { status, mut body, .. } = file;
    let response = Response::stream_with_length("", Some(body.len()), async move |writer| {
        while !body.is_empty() {
            writer.send(read_piece(&mut body, &core).await?).await?;
        }
        Ok(())
    });
    headers.into_iter().fold(response.status(status), |response, (name, value)| response.header(name, value))
}

async fn read_piece<S: 'static>(body: &mut FileBody, core: &Core<S>) -> Result<Vec<u8>, HttpError> {
    match body.take(false, core.now()) {
        Some(Next::Bytes(bytes)) if core.local.is_simulated => Ok(try_spawn_blocking(|| bytes).await?),
        Some(Next::Bytes(bytes)) => Ok(bytes),
        Some(Next::Blocked(read)) => Ok(try_spawn_blocking(|| read.run()).await??),
        Some(Next::Cached(..)) | None => unreachable!("the body is not empty, and ranges were not allowed"),
    }
}
