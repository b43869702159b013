//! The life of one workspace, which is the directory of a job that has input or output files. The directory is created, and the inputs are
//! unpacked into it. After the program has run, its output files are packed into *chunks*, the pieces in which the cluster stores files.
//!
//! A workspace has at most one closure on the thread pool. That closure owns the open files, and returns them as part of
//! the next [`Phase`].

use super::AttemptId;
use super::directory::Directory;
use super::sources::Source;
use crate::chunks::{Caller, ChunkStore, Failure};
use crate::file_set::{Chunk, Packer, Reader, Unpacker};
use crate::job::JobOptions;
use crate::state_machine::JobStore;
use crate::state_machine::files::{FileOperation, Outputs, UploadedChunk};
use core::fmt::Display;
use core::ops::ControlFlow::{self, Break, Continue};
use core::time::Duration;
use machine::{Blob, Context, Instant};
use std::collections::VecDeque;
use std::path::PathBuf;
use std::sync::Arc;

/// A workspace writes at most this many chunks to the cluster at the same time.
const WRITES_MAX: usize = 4;

/// If no reachable node has a chunk, the chunk is requested again at this interval, up to `READ_RETRIES_MAX` times.
const READ_RETRY_EVERY: Duration = Duration::from_secs(1);
const READ_RETRIES_MAX: u32 = 600;

type Work = Box<dyn FnOnce() -> Phase + Send>;

/// Either the phase in which the workspace waits, or the blocking work that yields the next phase.
type Step = ControlFlow<Phase, Work>;

#[derive(Debug)]
pub(super) struct Unpacking {
    directory: Directory,
    reader: Reader,
    unpacker: Unpacker,
    title: Arc<str>,
}

#[derive(Debug)]
pub(super) enum Phase {
    New,
    /// Blocking work is in progress.
    Working,
    /// The directory is ready for the next set of input files.
    Filling(Directory),
    Unpacking(Box<Unpacking>),
    Running(Directory),
    /// The packer has returned this chunk, or `None` if it has no more chunks.
    Packing(Box<Packer>, Option<Chunk>),
    /// The outputs are being added to the catalog, which is the replicated list of stored files.
    Attaching {
        outputs: Outputs,
        chunks: usize,
        problem: Option<String>,
    },
    /// Nothing is left to do. If the variant holds an error message, the attempt fails.
    Ended(Option<String>),
}

fn failed(action: impl Display, error: impl Display) -> Phase {
    Phase::Ended(Some(format!("cannot {action}: {error}")))
}

const STORE: &str = "store its outputs";

#[derive(Debug)]
pub(super) struct Workspace {
    pub(super) path: String,
    pub(super) owner: Option<u32>,
    pub(super) upload: u64,
    pub(super) phase: Phase,
    /// Whether the workspace is unpacking inputs or storing outputs, and so counts towards `TRANSFERS_MAX`.
    pub(super) is_transferring: bool,
    /// The program's outcome, once it has ended.
    pub(super) has_succeeded: Option<bool>,
    /// The stdout and stderr that wait for the disk.
    pub(super) unwritten: [Vec<u8>; 2],
    sources: VecDeque<Source>,
    outputs: Vec<PathBuf>,
    has_logs: bool,
    /// Whether the job has the `directory` option, and so runs in a directory other than this workspace.
    runs_elsewhere: bool,
    /// Whether chunks have been written that are not yet part of a file set in the catalog.
    is_uploading: bool,
    /// The number of reads and writes in progress.
    pending: usize,
    /// The result of the latest chunk read or write. A failure stays here until it is handled, even if further results arrive.
    reply: Option<Result<Blob, Failure>>,
    retries: u32,
    retry_at: Instant,
}

impl Workspace {
    pub(super) fn new(
        (path, owner): (String, Option<u32>),
        upload: u64,
        options: &JobOptions,
        sources: VecDeque<Source>,
    ) -> Self {
        Self {
            path,
            owner,
            upload,
            phase: Phase::New,
            is_transferring: false,
            has_succeeded: None,
            unwritten: Default::default(),
            sources,
            outputs: options.output_paths(),
            has_logs: options.keep_output,
            runs_elsewhere: options.directory.is_some(),
            is_uploading: false,
            pending: 0,
            reply: None,
            retries: 0,
            retry_at: Instant::ZERO,
        }
    }

    pub(super) fn has_unwritten_output(&self) -> bool {
        self.unwritten.iter().any(|bytes| !bytes.is_empty())
    }

    /// Whether the next step would begin to unpack or to pack.
    pub(super) fn awaits_transfer(&self) -> bool {
        matches!((&self.phase, self.has_succeeded), (Phase::New, _) | (Phase::Running(_), Some(_)))
    }

    pub(super) fn set_phase(&mut self, phase: Phase) {
        self.is_transferring &= !matches!(phase, Phase::Running(_) | Phase::Ended(_));
        self.phase = phase;
    }

    pub(super) fn on_reply(&mut self, reply: Result<Blob, Failure>) {
        self.pending -= 1;
        if !matches!(self.reply, Some(Err(_))) {
            self.reply = Some(reply);
        }
    }

    pub(super) fn abandon_upload(&mut self, chunks: &mut ChunkStore) {
        if core::mem::take(&mut self.is_uploading) {
            chunks.abandon(self.upload);
        }
    }

    /// Advances the workspace, and returns the blocking work to run.
    pub(super) fn step(
        &mut self,
        id: AttemptId,
        store: &JobStore,
        chunks: &mut ChunkStore,
        cx: &mut impl Context,
    ) -> Option<Work> {
        let step = match core::mem::replace(&mut self.phase, Phase::Working) {
            Phase::New => self.create(),
            Phase::Working => return None,
            Phase::Filling(directory) => Break(self.next_source(directory, store)),
            Phase::Unpacking(unpacking) => self.unpack(unpacking, chunks, cx),
            Phase::Running(directory) => self.record_or_pack(directory),
            Phase::Packing(packer, chunk) => self.upload(id, (packer, chunk), chunks, cx),
            Phase::Attaching { outputs, chunks: count, problem } => {
                Break(self.attach((outputs, count), problem, store, chunks))
            }
            ended @ Phase::Ended(_) => {
                // If writing the output to disk has failed, the program keeps running. Its further output is discarded here.
                self.unwritten = Default::default();
                Break(ended)
            }
        };
        step.map_break(|phase| self.set_phase(phase)).continue_value()
    }

    fn create(&self) -> Step {
        let (path, owner, has_logs) = (self.path.clone(), self.owner, self.has_logs);
        Continue(Box::new(move || match Directory::create(&path, owner, has_logs) {
            Ok(directory) => Phase::Filling(directory),
            Err(error) => failed(format!("create the directory {path}"), error),
        }))
    }

    fn next_source(&mut self, directory: Directory, store: &JobStore) -> Phase {
        let Some(Source { set, selection, prefix, on_clash, title }) = self.sources.pop_front() else {
            return Phase::Running(directory);
        };
        let Some(manifest) = store.topics.files.manifest(set) else {
            return failed(format!("unpack {title}"), "they are no longer stored");
        };
        let reader = Reader::new(manifest.clone(), selection.to_vec());
        let unpacker = directory.unpacker(prefix, on_clash);
        Phase::Unpacking(Box::new(Unpacking { directory, reader, unpacker, title }))
    }

    fn unpack(
        &mut self,
        mut unpacking: Box<Unpacking>,
        chunks: &mut ChunkStore,
        cx: &mut impl Context,
    ) -> Step {
        let Some(digest) = unpacking.reader.wanted() else {
            return Break(Phase::Filling(unpacking.directory));
        };
        match self.reply.take() {
            Some(Ok(chunk)) => {
                self.retries = 0;
                return Continue(Box::new(move || {
                    match unpacking.reader.feed(chunk, &mut unpacking.unpacker) {
                        Ok(()) => Phase::Unpacking(unpacking),
                        Err(why) => failed(format!("unpack {}", unpacking.title), why),
                    }
                }));
            }
            Some(Err((503, _))) if self.retries < READ_RETRIES_MAX => {
                self.retries += 1;
                self.retry_at = cx.now() + READ_RETRY_EVERY;
            }
            Some(Err((_, why))) => return Break(failed(format!("unpack {}", unpacking.title), why)),
            None if self.pending == 0 && cx.now() >= self.retry_at => {
                self.pending += 1;
                chunks.read(digest, Caller::Workspace(self.upload), cx);
            }
            None => {}
        }
        Break(Phase::Unpacking(unpacking))
    }

    fn record_or_pack(&mut self, directory: Directory) -> Step {
        if self.has_unwritten_output() {
            let bytes = core::mem::take(&mut self.unwritten);
            return Continue(Box::new(move || match directory.append_logs(&bytes) {
                Ok(()) => Phase::Running(directory),
                Err(error) => failed("keep its full output", error),
            }));
        }
        if self.has_succeeded.is_none() {
            return Break(Phase::Running(directory));
        }
        if self.outputs.is_empty() && !self.has_logs {
            return Break(Phase::Ended(None));
        }
        let outputs = core::mem::take(&mut self.outputs);
        Continue(Box::new(move || match directory.packer(&outputs) {
            Ok(packer) => pack_next(Box::new(packer)),
            Err(error) => failed(STORE, error),
        }))
    }

    fn upload(
        &mut self,
        id: AttemptId,
        (packer, chunk): (Box<Packer>, Option<Chunk>),
        chunks: &mut ChunkStore,
        cx: &impl Context,
    ) -> Step {
        match (self.reply.take(), chunk) {
            (Some(Err((_, why))), _) => Continue(Box::new(move || {
                drop(packer);
                failed(STORE, why)
            })),
            (_, Some(Chunk { number, is_index, digest, bytes })) if self.pending < WRITES_MAX => {
                let chunk = UploadedChunk { upload: self.upload, number, is_index, digest };
                chunks.write(chunk, bytes.into(), Caller::Workspace(self.upload), cx);
                self.pending += 1;
                self.is_uploading = true;
                Continue(Box::new(|| pack_next(packer)))
            }
            (_, None) if self.pending == 0 => Break(self.packed(id, &packer)),
            (_, chunk) => Break(Phase::Packing(packer, chunk)),
        }
    }

    fn packed(&self, (job, attempt): AttemptId, packer: &Packer) -> Phase {
        let hint = if self.runs_elsewhere { " (outputs are relative to $JOB_DIR)" } else { "" };
        // A program that has failed is not expected to have written its outputs.
        let problem = packer.problem().filter(|_| self.has_succeeded == Some(true));
        let problem = problem.map(|problem| format!("cannot keep the output {problem}{hint}"));
        if packer.found.is_empty() {
            return Phase::Ended(problem);
        }
        let paths = packer.found.iter().map(|path| path.to_string_lossy().into_owned()).collect();
        let set = packer.manifest().id();
        let outputs = Outputs { job, attempt, set, count: packer.files, bytes: packer.bytes, paths };
        Phase::Attaching { outputs, chunks: packer.manifest().len(), problem }
    }

    fn attach(
        &mut self,
        (outputs, count): (Outputs, usize),
        problem: Option<String>,
        store: &JobStore,
        chunks: &mut ChunkStore,
    ) -> Phase {
        let catalog = &store.topics.files;
        if store.job(outputs.job).and_then(|job| catalog.outputs(job)) == Some(&outputs) {
            self.is_uploading = false;
            return Phase::Ended(problem);
        }
        if catalog.uploaded_count(self.upload) != count {
            return failed(STORE, "their upload has expired");
        }
        chunks.operations.push(FileOperation::Attach { upload: self.upload, outputs: outputs.clone() });
        Phase::Attaching { outputs, chunks: count, problem }
    }
}

fn pack_next(mut packer: Box<Packer>) -> Phase {
    match packer.next_chunk() {
        Ok(chunk) => Phase::Packing(packer, chunk),
        Err(why) => failed(STORE, why),
    }
}
