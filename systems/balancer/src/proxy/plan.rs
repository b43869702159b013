//! The state of a request whose application has routes or any of their features, or whose body is buffered. Other requests have no plan.
//! The module `steps` creates and advances it.

mod file_request;
mod internal_redirect;
mod jobs;
mod releases;
mod script;
mod spool;
mod transfer;

pub(super) use file_request::FileRequest;
pub(super) use internal_redirect::{ACCEL_REDIRECT, InternalRedirect};
pub(super) use jobs::{Job, Jobs, LoginCheck, Product, new_jobs};
pub(crate) use jobs::{PROXY_WORK, RequestKey};
pub(super) use releases::Releases;
pub(super) use script::Script;
pub(super) use spool::{Reservation, Spool, SpoolDisk};
pub(super) use transfer::{FileTransfer, Progress};

use super::AppIndex;
use crate::compression::Compressor;
use crate::config::Config;
use crate::routes::ForwardAuth;
use crate::routes::passwords::Credentials;
use crate::rules::{Bucket, SavedValues};
use crate::selection::{Routes, Selection};
use std::path::Path;
use std::sync::Arc;
use web::client::ClientRequest;
use web::encoding::Encodings;
use web::files::{Content, OpenFile};

/// The settings of a request, its remaining steps, and their state.
#[derive(Debug)]
pub(crate) struct Plan {
    pub(crate) key: RequestKey,
    pub(crate) config: Arc<Config>,
    /// The routes at the start of the request, which a reload does not change.
    pub(crate) routes: Arc<Routes>,
    pub(crate) selection: Selection,
    /// The application of `routes`. A route may lead to the replicas of another one.
    pub(crate) app: AppIndex,
    /// The request's head. It is empty unless the rules for the file that answers or an internal redirect may need it.
    pub(crate) head: Box<[u8]>,
    /// Whether the rules for the file that answers are still to be found.
    pub(crate) examines_answer: bool,
    pub(crate) redirect: Option<Box<InternalRedirect>>,
    pub(crate) buckets: Vec<Bucket>,
    pub(crate) logins: Vec<Login>,
    pub(crate) approvals: Vec<(Arc<ForwardAuth>, ClientRequest)>,
    pub(crate) file: Option<FileRequest>,
    /// The file that answers once its own guards have been passed.
    pub(crate) found: Option<OpenFile>,
    /// Whether a script answers in place of a static file, so that no header rule may make the response cacheable.
    pub(crate) replaces_file: bool,
    /// Whether a fixed fallback file answers, which must not be cached under the request's URL.
    pub(crate) sends_fallback: bool,
    pub(crate) values: SavedValues,
    pub(crate) script: Option<Script>,
    /// Whether the body is still to be buffered.
    pub(crate) must_buffer: bool,
    /// Whether the client waits for status 100 before it sends the body.
    pub(crate) expects_continue: bool,
    pub(crate) encodings: Encodings,
    /// The request's `If-None-Match`, if its response may be compressed.
    pub(crate) held_tags: Box<[u8]>,
    pub(crate) request_id: Option<Box<str>>,
    /// The cookies that the authentication service has set.
    pub(crate) cookies: Vec<Box<str>>,
    pub(crate) spool: Option<Spool>,
    /// A body from the file cache, and the number of its bytes that have been sent.
    pub(crate) content: Option<(Content, usize)>,
    pub(crate) download: Option<FileTransfer>,
    pub(crate) compressor: Option<Box<Compressor>>,
    /// Whether the request is in the queue for compression steps.
    pub(crate) awaits_step: bool,
}

/// A request's credentials, and the file that must have them.
#[derive(Debug)]
pub(crate) struct Login {
    pub(crate) file: Arc<Path>,
    pub(crate) credentials: Option<Credentials>,
}
