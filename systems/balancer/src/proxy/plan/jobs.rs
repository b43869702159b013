//! The proxy's blocking work, which runs on the thread pool: looking up, reading and writing files, and checking passwords.

use super::file_request::FileRequest;
use machine::{BlockingWork, ConnId, Ticket, WORK_PENDING_MAX};
use std::fs::File;
use std::io;
use std::sync::Arc;
use web::files::{Compression, Found};

/// Distinguishes the proxy's work from the controller's.
pub(crate) const PROXY_WORK: Ticket = Ticket(1);

/// Why a request waits for the thread pool.
#[derive(Debug)]
pub(crate) enum Job {
    Lookup(RequestKey, FileRequest),
    Compress(Arc<Compression>),
    Download(RequestKey),
    /// A read from a buffered body, for this attempt to send the request.
    Upload(RequestKey, usize),
    Spill(RequestKey),
    Login(RequestKey, LoginCheck),
    /// Closing a temporary file, which takes long if the file is large.
    Discard,
}

#[derive(Debug)]
#[allow(clippy::large_enum_variant, reason = "most lookups find a file, and a box would cost an allocation")]
pub(crate) enum Product {
    /// The result of a lookup, and the reason if it has refused a link.
    Found(Found, Option<String>),
    Bytes(Vec<u8>),
    File(Arc<File>),
    /// The hash of a password that is right.
    Hash(Box<str>),
    Nothing,
}

pub(crate) type Jobs = BlockingWork<Job, io::Result<Product>>;

/// Further jobs fail. The rest of the core's limit is left to the controller.
pub(crate) fn new_jobs() -> Jobs {
    Jobs::new().ticket(PROXY_WORK).pending_max(WORK_PENDING_MAX * 3 / 4)
}

/// Identifies a request while it waits. The result of a step is dropped if the connection has a later request by then.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct RequestKey {
    pub(crate) conn: ConnId,
    pub(crate) ticket: u64,
}

/// A check in progress on the thread pool.
#[derive(Debug)]
pub(crate) struct LoginCheck {
    pub(crate) user: Box<str>,
    pub(crate) digest: [u8; 32],
    pub(crate) is_hashing: bool,
}
