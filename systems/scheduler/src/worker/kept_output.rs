//! Supports the job option `keep_output`, which stores a program's full output in files. The worker buffers the output until the job's
//! `Workspace` (its directory) takes it for writing, and stops reading the program's pipes while the disk cannot keep up.

use machine::{ConnId, Context};

/// The worker stops reading a pipe while at least this many bytes from it are waiting to be written to disk.
const BUFFERED_MAX: usize = 1 << 20;

/// The output of one stream that the workspace has not taken yet.
#[derive(Debug, Default)]
pub(super) struct KeptOutput {
    pub(super) bytes: Vec<u8>,
    is_paused: bool,
    /// The number of further bytes that are kept.
    room: u64,
    pub(super) is_cut: bool,
}

impl KeptOutput {
    pub(super) fn new(limit: u64) -> Self {
        Self { room: limit, ..Self::default() }
    }

    pub(super) fn add(&mut self, bytes: &[u8]) {
        let kept = bytes.len().min(usize::try_from(self.room).unwrap_or(usize::MAX));
        self.bytes.extend_from_slice(&bytes[..kept]);
        self.room -= kept as u64;
        self.is_cut |= kept < bytes.len();
    }

    /// Pauses or resumes the stream's pipe. Once the program has ended, its pipe is never paused, because the worker then waits
    /// only briefly for EOF and would lose the unread output.
    pub(super) fn regulate(&mut self, pipe: Option<ConnId>, is_running: bool, cx: &mut impl Context) {
        let must_pause = is_running && self.bytes.len() >= BUFFERED_MAX;
        match (pipe, core::mem::replace(&mut self.is_paused, must_pause), must_pause) {
            (Some(pipe), false, true) => cx.pause(pipe),
            (Some(pipe), true, false) => cx.resume(pipe),
            _ => {}
        }
    }
}
