//! Streams a job's output files as HTTP responses, for both the nodes and the front end.
//!
//! The files are stored in chunks. The *owner*, which is the node's API or the front end, supplies those chunks. A download asks for its
//! next chunk only when the connection can take more data, so each download holds at most a few chunks in memory. That memory counts
//! towards the runtime's buffer budget, which limits what stalled clients can hold together. If a download fails after its response has
//! begun, the connection is reset, so that the client cannot mistake a truncated download for a complete one.

use crate::file_set::{Digest, Download, Manifest, Reader, relative_path};
use machine::{Blob, BlockingWork, ConnId, Context, DisconnectReason, Parcel, Ticket};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt as _;
use std::path::PathBuf;
use std::sync::Arc;
use web::client::percent_encode;
use web::{HttpServer, Method, Request, RequestId, Response};

/// The ticket of the blocking work that checks and converts chunks.
pub(crate) const DOWNLOADS: Ticket = Ticket(u64::from_be_bytes(*b"download"));

/// The two download routes. The first returns all output files of a job, and the second returns one file or directory.
pub(crate) const ROUTES: [&str; 2] = ["/api/v1/jobs/{id}/files", "/api/v1/jobs/{id}/files/{path..}"];

pub(crate) const OCTETS: &str = "application/octet-stream";

/// The maximum number of concurrent downloads. Further requests get status 503.
const DOWNLOADS_MAX: usize = 128;

/// The maximum number of bytes that are written to a connection at once.
const PART_MAX: usize = 64 << 10;

/// The response to `GET /api/v1/jobs/ID/manifest`.
#[derive(Serialize, Deserialize)]
pub(crate) struct JobFiles {
    pub(crate) manifest: Arc<Manifest>,
    pub(crate) ended_ms: u64,
}

#[derive(Debug)]
struct Converter {
    reader: Reader,
    sink: Download,
}

#[derive(Debug)]
struct Transfer {
    request: RequestId,
    path: PathBuf,
    authorization: Option<Vec<u8>>,
    is_head: bool,
    has_begun: bool,
    is_waiting_for_chunk: bool,
    /// The number of bytes of the sink's output that have been sent.
    sent: usize,
    /// The bytes that are charged to the runtime's buffer budget.
    charged: usize,
    /// `None` until the manifest arrives, and during blocking work.
    converter: Option<Converter>,
}

/// The downloads of one HTTP server, each identified by its connection.
#[derive(Debug)]
pub(crate) struct Downloads {
    transfers: BTreeMap<ConnId, Transfer>,
    work: BlockingWork<ConnId, Result<Converter, String>>,
}

impl Downloads {
    pub(crate) fn new() -> Self {
        Self { transfers: BTreeMap::new(), work: BlockingWork::new().ticket(DOWNLOADS) }
    }

    /// Registers a request for one of [`ROUTES`]. The owner must then call [`Self::on_manifest`] or [`Self::fail`].
    ///
    /// # Errors
    /// Returns the status and the reason with which to refuse the request.
    pub(crate) fn admit<R>(&mut self, request: &Request<'_, R>) -> Result<(), (u16, &'static str)> {
        let encoded =
            request.head.path().splitn(ROUTES[1].split('/').count(), '/').nth(ROUTES[0].split('/').count());
        let path = decode_path(encoded.unwrap_or_default()).and_then(|path| relative_path(&path));
        let path =
            path.ok_or((400, "the path must be relative and percent-encoded, and must not contain .."))?;
        if self.transfers.len() >= DOWNLOADS_MAX || self.transfers.contains_key(&request.id.conn()) {
            return Err((503, "too many downloads are in progress: retry later"));
        }
        let transfer = Transfer {
            request: request.id,
            path,
            authorization: request.head.fields.get("authorization").map(Vec::from),
            is_head: request.head.method == Method::Head,
            has_begun: false,
            is_waiting_for_chunk: false,
            sent: 0,
            charged: 0,
            converter: None,
        };
        self.transfers.insert(request.id.conn(), transfer);
        Ok(())
    }

    /// Drops the download of a request that the owner has refused. Does nothing for any other request.
    pub(crate) fn forget(&mut self, request: RequestId) {
        if self.transfers.get(&request.conn()).is_some_and(|transfer| transfer.request == request) {
            self.transfers.remove(&request.conn());
        }
    }

    /// Returns the `Authorization` header of a download's request.
    pub(crate) fn authorization(&self, conn: ConnId) -> Option<Vec<u8>> {
        self.transfers.get(&conn)?.authorization.clone()
    }

    pub(crate) fn on_manifest(&mut self, conn: ConnId, JobFiles { manifest, ended_ms }: JobFiles) {
        if let Some(transfer) = self.transfers.get_mut(&conn) {
            let reader = Reader::new(manifest, vec![transfer.path.clone()]);
            let sink = Download::new(transfer.path.clone(), ended_ms / 1000);
            transfer.converter = Some(Converter { reader, sink });
        }
    }

    pub(crate) fn on_chunk(&mut self, conn: ConnId, chunk: Blob, cx: &mut impl Context) {
        let Some(transfer) = self.transfers.get_mut(&conn) else { return };
        let Some(Converter { mut reader, mut sink }) = transfer.converter.take() else { return };
        transfer.is_waiting_for_chunk = false;
        transfer.sent = 0;
        let convert = move || {
            sink.output.clear();
            reader.feed(chunk, &mut sink)?;
            if reader.wanted().is_none() {
                sink.finish();
            }
            sink.output.shrink_to_fit();
            Ok(Converter { reader, sink })
        };
        self.work.run(conn, convert, cx);
    }

    pub(crate) fn on_work_done<R: Copy>(
        &mut self,
        result: Parcel,
        server: &mut HttpServer<R>,
        cx: &mut impl Context,
    ) {
        let (conn, result) = self.work.on_work_done(result);
        match (result.unwrap_or_else(|error| Err(error.to_string())), self.transfers.get_mut(&conn)) {
            (Ok(converter), Some(transfer)) => transfer.converter = Some(converter),
            (Ok(_), None) => {}
            (Err(why), _) => self.fail(conn, (500, &why), server, cx),
        }
    }

    pub(crate) fn fail<R: Copy>(
        &mut self,
        conn: ConnId,
        (status, why): (u16, &str),
        server: &mut HttpServer<R>,
        cx: &mut impl Context,
    ) {
        match self.transfers.remove(&conn) {
            Some(transfer) if transfer.has_begun => {
                cx.abort(conn);
                server.on_close(conn, DisconnectReason::Broken, cx);
            }
            Some(transfer) => {
                cx.charge_buffers(conn, transfer.charged, 0);
                server.refuse(transfer.request, status, why, cx);
            }
            None => {}
        }
    }

    /// Writes to the connections that can take more data. Returns the digests of the chunks that are needed next. The owner must fetch each
    /// chunk and pass it to [`Self::on_chunk`].
    pub(crate) fn step<R: Copy>(
        &mut self,
        server: &mut HttpServer<R>,
        cx: &mut impl Context,
    ) -> Vec<(ConnId, Digest)> {
        let mut wanted = Vec::new();
        self.transfers.retain(|conn, transfer| {
            let continues = server.owns(*conn) && transfer.step(&mut wanted, server, cx);
            let converter = transfer.converter.as_ref().filter(|_| continues);
            let bytes = converter.map_or(0, |each| each.reader.memory() + each.sink.output.capacity());
            if bytes != transfer.charged {
                cx.charge_buffers(*conn, core::mem::replace(&mut transfer.charged, bytes), bytes);
            }
            continues
        });
        wanted
    }
}

impl Transfer {
    /// Returns whether the download continues.
    fn step<R: Copy>(
        &mut self,
        wanted: &mut Vec<(ConnId, Digest)>,
        server: &mut HttpServer<R>,
        cx: &mut impl Context,
    ) -> bool {
        let Some(Converter { reader, sink }) = &self.converter else { return true };
        let conn = self.request.conn();
        if reader.entries() == 0 && reader.wanted().is_none() {
            server.refuse(self.request, 404, &format!("the job has no output {:?}", self.path), cx);
            return false;
        }
        if !self.has_begun && (!sink.output.is_empty() || reader.wanted().is_none()) {
            let (media, ending) = if sink.is_file { (OCTETS, "") } else { ("application/x-tar", ".tar") };
            let name = self.path.file_name().map_or("files".into(), |name| name.to_string_lossy());
            let disposition = format!("attachment; filename*=UTF-8''{}{ending}", percent_encode(&name));
            let fields = [("Content-Disposition", disposition.as_str())];
            server.begin_response(self.request, Response::new(200, media, b"").with(&fields), cx);
            self.has_begun = true;
        }
        for part in sink.output[self.sent..].chunks(PART_MAX) {
            if !server.can_stream(self.request, cx) {
                return true;
            }
            server.write_part(self.request, part, cx);
            self.sent += part.len();
        }
        let Some(digest) = reader.wanted().filter(|_| !(self.is_head && self.has_begun)) else {
            server.end_response(self.request, cx);
            return false;
        };
        if !core::mem::replace(&mut self.is_waiting_for_chunk, true) {
            wanted.push((conn, digest));
        }
        true
    }
}

/// Decodes percent escapes. Unlike a route's parameters, the result need not be UTF-8.
fn decode_path(encoded: &str) -> Option<PathBuf> {
    Some(OsString::from_vec(wire::http::decode(encoded).ok()?.into_owned()).into())
}
