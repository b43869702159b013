//! The routes that upload the input files of jobs and download their output files.
//!
//! An upload consists of several requests. Each request is self-contained and safe to retry, so a client may send it to any node.

use super::routes::{Answer, Call, TopicRoute};
use super::{Api, Endpoint};
use crate::chunks::Caller;
use crate::download::{self, OCTETS};
use crate::file_set::{CHUNK_BYTES_MAX, Digest, Manifest, SET_CHUNKS_MAX};
use crate::job::{Job, JobId};
use crate::node::{Node, ReadKind};
use crate::state_machine::files::{FileOperation, UploadedChunk};
use crate::state_machine::{JobStore, Operation, Rejection, Reply};
use machine::Context;
use serde_json::{Value, json};
use std::sync::Arc;
use web::{BodyRule, Method, Request, RequestId, Response, Route};

pub(super) const ROUTES: &[TopicRoute] = &[
    TopicRoute::get("/api/v1/jobs/{id}/manifest", manifest),
    TopicRoute::post("/api/v1/uploads/{upload}/seal/{set}", seal).query(&["probe"]).local(),
    TopicRoute::new(Method::Delete, "/api/v1/uploads/{upload}", abandon).local(),
];

/// The routes whose bodies are not JSON.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Transfer {
    Download,
    ReadChunk,
    WriteChunk,
}

pub(super) fn transfers() -> impl Iterator<Item = Route<Endpoint>> {
    let get = |path, transfer| Route::get(path, Endpoint::Transfer(transfer)).read_only();
    let write = Route::post(
        "/api/v1/uploads/{upload}/{kind}/{number}/{digest}",
        Endpoint::Transfer(Transfer::WriteChunk),
    );
    let chunks =
        [get("/api/v1/chunks/{digest}", Transfer::ReadChunk), write.body(BodyRule::Whole(CHUNK_BYTES_MAX))];
    download::ROUTES.map(|path| get(path, Transfer::Download)).into_iter().chain(chunks)
}

fn malformed() -> Reply {
    Reply::error(400, "the path has an invalid ID, number or SHA-256")
}

/// Returns the field `files` of a job's details.
pub(super) fn summary(job: &Job, store: &JobStore) -> Value {
    let outputs = store.topics.files.outputs(job).filter(|_| job.state.is_final());
    outputs.map_or(
        Value::Null,
        |files| json!({"count": files.count, "bytes": files.bytes, "paths": files.paths}),
    )
}

/// Returns the files of a job that has ended, and the time of its end.
fn outputs_of(id: JobId, store: &JobStore) -> Result<(&Arc<Manifest>, u64), Reply> {
    let job = store.job_or_planned(id).ok_or(Rejection::NotFound)?;
    let options = store.array_or_self(&job).spec.options();
    let catalog = &store.topics.files;
    let (status, why) = match catalog.outputs(&job).and_then(|outputs| catalog.manifest(outputs.set)) {
        _ if options.outputs.is_empty() && !options.keep_output => {
            (404, "the job keeps no files, because it has neither --output nor --keep-output".into())
        }
        _ if options.array.is_some() && job.element().is_none() => {
            (404, format!("the files of an array belong to its elements: use {id}.INDEX"))
        }
        _ if !job.state.is_final() => (
            409,
            format!(
                "the job is {}: its files are available once it has ended; use `scheduler fetch --wait`",
                job.state_name()
            ),
        ),
        Some(manifest) => return Ok((manifest, job.ended_ms)),
        None => (404, format!("the job is {} and has left no files", job.state_name())),
    };
    Err(Reply::error(status, why))
}

fn manifest(call: &Call, node: &mut Node) -> Result<Answer, Reply> {
    let id = JobId::parse_reference(call.parameter("id")).ok_or(Rejection::NotFound)?;
    let (manifest, ended_ms) = outputs_of(id, node.store())?;
    Ok(Answer::ok(json!(download::JobFiles { manifest: manifest.clone(), ended_ms })))
}

/// Completes an upload. Its chunks become a *file set*, an immutable collection of files that is identified by its hash. A client may first
/// call this route with the parameter `probe`, before it has sent any chunks, to test whether the set is already stored. The client uploads
/// the chunks only if the probe fails.
fn seal(call: &Call, node: &mut Node) -> Result<Answer, Reply> {
    let upload = call.parameter("upload").parse().map_err(|_| malformed())?;
    let set = Digest::parse(call.parameter("set")).ok_or_else(malformed)?;
    if call.query().get("probe").is_some() && node.chunks.has_lost_chunks() {
        return Err(Reply::error(409, "chunks have been lost: upload the files again"));
    }
    Ok(Answer::Propose(vec![Operation::File(FileOperation::Seal { upload, set })]))
}

fn abandon(call: &Call, _: &mut Node) -> Result<Answer, Reply> {
    let upload = call.parameter("upload").parse().map_err(|_| malformed())?;
    Ok(Answer::Propose(vec![Operation::File(FileOperation::Abandon { upload })]))
}

fn parse_chunk(request: &Request<'_, Endpoint>) -> Option<UploadedChunk> {
    let parameter = |name| request.parameters.get(name);
    Some(UploadedChunk {
        upload: parameter("upload").parse().ok()?,
        number: parameter("number").parse().ok().filter(|number| (*number as usize) < SET_CHUNKS_MAX)?,
        is_index: matches!(&*parameter("kind"), "index" | "data").then(|| parameter("kind") == "index")?,
        digest: Digest::parse(&parameter("digest"))?,
    })
}

impl Api {
    pub(super) fn on_transfer(
        &mut self,
        transfer: Transfer,
        request: &Request<'_, Endpoint>,
        node: &mut Node,
        cx: &mut impl Context,
    ) -> Result<(), Reply> {
        let caller = Caller::Request(request.id);
        match transfer {
            Transfer::Download => {
                let id = JobId::parse_reference(&request.parameters.get("id")).ok_or(Rejection::NotFound)?;
                self.downloads.admit(request).map_err(|(status, why)| Reply::error(status, why))?;
                node.request_read(cx.now(), request.id, id, ReadKind::Files);
            }
            _ if node.chunks.is_busy() => {
                return Err(Reply::error(503, "too many chunks are being transferred"));
            }
            Transfer::ReadChunk => {
                let digest = Digest::parse(&request.parameters.get("digest")).ok_or_else(malformed)?;
                node.chunks.read(digest, caller, cx);
            }
            Transfer::WriteChunk => {
                let chunk = parse_chunk(request).ok_or_else(malformed)?;
                if let Some(why) = node.refusal_of_changes(cx.now()) {
                    return Err(Reply::error(503, why));
                }
                node.chunks.write(chunk, request.body.to_vec().into(), caller, cx);
            }
        }
        Ok(())
    }

    /// Starts to send a job's files. This is called once the node's state is up to date enough to answer the download request.
    pub(super) fn begin_download(
        &mut self,
        request: RequestId,
        id: JobId,
        node: &Node,
        cx: &mut impl Context,
    ) {
        match outputs_of(id, node.store()) {
            Ok((manifest, ended_ms)) => {
                self.downloads
                    .on_manifest(request.conn(), download::JobFiles { manifest: manifest.clone(), ended_ms });
            }
            Err(reply) => self.send_reply(request, &reply, cx),
        }
    }

    /// Responds to the requests whose chunk has been read or written, and continues the downloads. Returns whether a download has started
    /// to read another chunk.
    pub(super) fn continue_transfers(&mut self, node: &mut Node, cx: &mut impl Context) -> bool {
        for reply in core::mem::take(&mut node.chunks.replies) {
            match reply {
                (Caller::Request(id), Ok(bytes)) => {
                    self.server.respond(id, Response::blob(200, OCTETS, bytes), cx)
                }
                (Caller::Request(id), Err((status, why))) => self.server.refuse(id, status, &why, cx),
                (Caller::Download(conn), Ok(bytes)) => self.downloads.on_chunk(conn, bytes, cx),
                (Caller::Download(conn), Err((status, why))) => {
                    self.downloads.fail(conn, (status, &why), &mut self.server, cx);
                }
                (Caller::Workspace(_), _) => node.chunks.replies.push(reply),
            }
        }
        let wanted = self.downloads.step(&mut self.server, cx);
        wanted.iter().for_each(|(conn, digest)| node.chunks.read(*digest, Caller::Download(*conn), cx));
        !wanted.is_empty()
    }
}
