//! Loads of arbitrary Redis commands, which come from templates (`--command`) or from a `MONITOR` capture (`--replay`).
//!
//! A *request* consists of one or more commands, such as a whole transaction. They are written together, and the request is answered when
//! the last reply arrives.

mod blocking;
mod capture;
mod capture_builder;
mod capture_file;
#[cfg(test)]
mod capture_tests;
mod divergences;
mod monitor_line;
mod ordering;
mod queues;
mod schedule;
mod scripts;
mod setup;
pub(super) mod template_writer;
mod templates;
mod words;

use scripts::Scripts;

pub(crate) use capture::Capture;
pub(super) use schedule::Schedule;
pub(crate) use scripts::is_script_call;
pub(crate) use templates::Templates;

#[derive(Debug)]
pub(crate) struct RedisLoad {
    pub(crate) source: Source,
    scripts: Scripts,
}

#[derive(Debug)]
pub(crate) enum Source {
    Templates(Templates),
    Capture(Capture),
}

/// The facts about a request that are needed to read its replies and to count it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Shape {
    /// An index into [`RedisLoad::names`].
    pub(crate) name: usize,
    pub(crate) commands: u32,
    pub(crate) script_calls: u32,
    /// Whether the request contains `EXEC`, whose reply contains the errors of the transaction's commands.
    pub(crate) has_transaction: bool,
}

impl RedisLoad {
    /// Returns the names under which the requests are reported.
    pub(crate) fn names(&self) -> &[String] {
        match &self.source {
            Source::Templates(templates) => &templates.names,
            Source::Capture(capture) => &capture.names,
        }
    }

    pub(crate) fn capture(&self) -> Option<&Capture> {
        match &self.source {
            Source::Templates(_) => None,
            Source::Capture(capture) => Some(capture),
        }
    }

    pub(crate) fn calls_scripts(&self) -> bool {
        match &self.source {
            Source::Templates(templates) => templates.calls_scripts(),
            Source::Capture(capture) => capture.requests.iter().any(|request| request.shape.script_calls > 0),
        }
    }

    /// Returns the bytes that distinguish this load from others: its requests, and the digests of its scripts.
    pub(super) fn fingerprint(&self) -> impl Iterator<Item = u8> {
        let (requests, digests): (&[u8], Vec<&String>) = match &self.source {
            // The order of the files determines the script to which `{sha}` refers.
            Source::Templates(templates) => {
                (templates.text.as_bytes(), self.scripts.of_files.iter().collect())
            }
            Source::Capture(capture) => (&capture.bytes, self.scripts.digests().collect()),
        };
        // Some stored results come from runs that sent other requests for a template with several `__key__`, so the hash must differ.
        let revision =
            matches!(&self.source, Source::Templates(all) if all.draws_several_keys()).then_some(1);
        requests.iter().copied().chain(revision).chain(digests.into_iter().flat_map(|digest| digest.bytes()))
    }
}
