//! The output of `MONITOR`, as requests that can be sent to any server.
//!
//! A capture cannot be sent line by line. It contains the commands that scripts called, but often not the scripts themselves. It shows when
//! a blocking command began, but not when it returned. The transactions of different clients are interleaved, and some commands would
//! reconfigure the server. All of that is resolved before the run, so that the client only copies bytes.

use super::Shape;
use super::divergences::Divergences;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::Duration;

/// Each name has a histogram of about 150 KiB. Requests with further names are reported together.
const NAMES_MAX: usize = 200;

#[derive(Debug, Default)]
pub(crate) struct Capture {
    /// The requests in the order in which they are sent. There is at least one.
    pub(crate) requests: Vec<CapturedRequest>,
    /// The encoded commands of all requests.
    pub(crate) bytes: Vec<u8>,
    pub(super) names: Vec<String>,
    pub(crate) clients: u32,
    /// The databases to select. This is empty if the target's URL names the database.
    pub(super) databases: BTreeSet<u32>,
    /// The multiple of the captured speed, or `None` if the replay ignores the captured times.
    pub(crate) speed: Option<f64>,
    /// How often each command or kind of line was left out.
    pub(crate) skipped: BTreeMap<String, u64>,
    /// The number of script calls that were replaced by a stand-in.
    pub(crate) stand_ins: u64,
    pub(crate) divergences: Divergences,
    /// The indexes of requests, to which [`CapturedRequest::predecessors`] refers.
    pub(crate) predecessors: Vec<u32>,
}

#[derive(Debug)]
pub(crate) struct CapturedRequest {
    /// The time since the first request.
    pub(crate) offset: Duration,
    /// Clients are numbered in the order of their first requests.
    pub(crate) client: u32,
    /// The database to select first, or `None` if the target's URL names the database.
    pub(crate) database: Option<u32>,
    pub(crate) bytes: Range<usize>,
    /// The requests of other clients that the server must execute before this one.
    pub(crate) predecessors: Range<usize>,
    pub(crate) shape: Shape,
}

impl Capture {
    /// Returns the time from the first request to the last.
    pub(crate) fn length(&self) -> Duration {
        self.requests.last().map_or(Duration::ZERO, |request| request.offset)
    }

    /// Lets the requests of different clients overtake each other.
    pub(super) fn remove_order(&mut self) {
        if !core::mem::take(&mut self.predecessors).is_empty() {
            self.requests.iter_mut().for_each(|request| request.predecessors = 0..0);
            self.divergences.add("--unordered lets writes to the same key overtake each other");
        }
    }

    pub(super) fn skip(&mut self, what: &str) {
        self.divergences.on_skipped(what);
        *self.skipped.entry(what.to_owned()).or_default() += 1;
    }

    pub(super) fn name_index(&mut self, name: &str) -> usize {
        let find = |names: &[String], name: &str| names.iter().position(|known| known == name);
        let is_full = self.names.len() >= NAMES_MAX && find(&self.names, name).is_none();
        let name = if is_full { "others" } else { name };
        find(&self.names, name).unwrap_or_else(|| {
            self.names.push(name.to_owned());
            self.names.len() - 1
        })
    }
}
