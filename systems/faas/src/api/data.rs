//! `PUT`, `HEAD` and `GET /data/{sha256}`: large arguments and results, as raw bytes.
//!
//! The body is hashed as it arrives. Data that is uploaded again, or by several clients at once, is stored only once.

use super::responses::{DISK_FULL, refusal};
use super::routes::Endpoint;
use super::{Api, Reader};
use crate::config::Limits;
use crate::data::{DataId, IncomingData};
use crate::message::{Cx, Requester, Response};
use crate::persistence::Store;
use machine::{Blob, Context, CoreId};
use std::collections::BTreeMap;
use web::{Ended, HttpEvent, Request, RequestId};
use wire::http::Framing;

/// Uploads in progress.
#[derive(Debug, Default)]
pub(super) struct Uploads {
    /// Uploads whose body is still arriving, each with its announced length.
    incoming: BTreeMap<RequestId, (IncomingData, usize)>,
    /// Uploads that are waiting for their data to become durable, each with the status to respond with.
    stored: BTreeMap<DataId, Vec<(RequestId, u16)>>,
}

impl Uploads {
    /// Returns the bytes reserved for incomplete uploads.
    fn bytes(&self) -> usize {
        self.incoming.values().map(|(data, announced)| data.length().max(*announced)).sum()
    }

    /// Begins an upload, and returns whether a body follows. Fails with 429 if this upload, the other incomplete uploads and `stored_bytes`
    /// together exceed `data_bytes_max`.
    pub(super) fn begin(
        &mut self,
        request: &Request<'_, Endpoint>,
        stored_bytes: usize,
        limits: &Limits,
    ) -> Result<bool, Response> {
        let id = data_id(request)?;
        let announced = match request.head.framing {
            Framing::Length(length) => length as usize,
            _ => 0,
        };
        if stored_bytes + self.bytes() + announced > limits.data_bytes_max {
            return Err(no_room(limits));
        }
        self.incoming.insert(request.id, (IncomingData::new(id), announced));
        Ok(request.head.framing != Framing::None)
    }

    /// An upload without an announced length has reserved nothing, so its bytes are charged to the runtime's buffer budget. Call this
    /// before the event is handled.
    pub(super) fn charge_unannounced(&self, event: &HttpEvent<'_, Endpoint>, cx: &mut impl Context) {
        let (request, part) = match event {
            HttpEvent::BodyPart(request, bytes) => (request, Some(bytes.len())),
            HttpEvent::BodyEnd(request) => (request, None),
            HttpEvent::Request(_) | HttpEvent::Message(..) => return,
        };
        if let Some((data, 0)) = self.incoming.get(request) {
            cx.charge_buffers(request.conn(), data.length(), part.map_or(0, |part| data.length() + part));
        }
    }

    /// Appends a chunk of the body to an upload.
    pub(super) fn add(&mut self, request: RequestId, bytes: &[u8]) {
        if let Some((data, _)) = self.incoming.get_mut(&request) {
            data.add(bytes);
        }
    }

    /// Verifies the hash of a complete upload. Returns `None` if the request's body was discarded.
    pub(super) fn finish(&mut self, request: RequestId) -> Option<Result<(DataId, Blob), Response>> {
        let (data, _) = self.incoming.remove(&request)?;
        let id = data.id();
        let mismatch = || refusal(422, &format!("the SHA-256 of the body is not {id}"));
        Some(data.finish().map(|bytes| (id, bytes)).ok_or_else(mismatch))
    }
}

impl Api {
    pub(super) fn put_data(
        &mut self,
        request: &Request<'_, Endpoint>,
        store: &mut Store,
        cx: &mut impl Cx,
    ) -> Result<(), Response> {
        let id = data_id(request)?;
        self.check_writable(store)?;
        if store.data.has(&id)
            && let Some(bytes) = store.data.get(&id)
        {
            // The data is already stored, so the body is discarded as it arrives. Adding the data again marks it as newly uploaded, so that
            // core 0, which decides on evictions, keeps it until a task can use it.
            self.uploads.stored.entry(id).or_default().push((request.id, 200));
            store.add_data(id, bytes, cx);
            return Ok(());
        }
        // Core 0 evicts data as soon as space runs low. Any data that remains is either newly uploaded or needed by tasks, so no more space
        // can be freed for this upload.
        let others = store.data.bytes() - store.data.file_length(&id).unwrap_or(0);
        if !self.uploads.begin(request, others, &self.config.limits)? {
            self.on_data_end(request.id, store, cx);
        }
        Ok(())
    }

    pub(super) fn get_data(
        &mut self,
        request: &Request<'_, Endpoint>,
        store: &mut Store,
        cx: &mut impl Cx,
    ) -> Result<(), Response> {
        let id = data_id(request)?;
        if !store.data.contains(&id) {
            return Err(unknown(id));
        }
        self.respond_data(id, request.id, store, cx);
        Ok(())
    }

    /// Responds with data, as soon as it is in memory.
    pub(super) fn respond_data(
        &mut self,
        id: DataId,
        request: RequestId,
        store: &mut Store,
        cx: &mut impl Cx,
    ) {
        match store.load_data(id) {
            None => self.readers.entry(id).or_default().push(Reader::Data(request)),
            Some(Ok(bytes)) => {
                self.http.respond(request, response(bytes), cx);
            }
            Some(Err(why)) => self.respond(Requester::new(request, cx), refusal(500, &why), cx),
        }
    }

    /// Stores the data of a complete upload.
    pub(super) fn on_data_end(&mut self, request: RequestId, store: &mut Store, cx: &mut impl Cx) {
        match self.uploads.finish(request) {
            Some(Ok((id, bytes))) => {
                let status = if store.data.has(&id) { 200 } else { 201 };
                self.uploads.stored.entry(id).or_default().push((request, status));
                store.add_data(id, bytes, cx);
            }
            Some(Err(Response { status, body })) => self.respond_here(request, status, body, cx),
            None => {}
        }
    }

    /// Discards uploads whose request ended before the body was complete.
    pub(super) fn forget_uploads(&mut self) {
        while let Some(ended) = self.http.ended() {
            if let Ended::Parts(request) = ended {
                self.uploads.incoming.remove(&request);
            }
        }
    }

    /// Called when uploaded data has become durable. `core` is the core that received the upload. If it is this core, responds to the
    /// client. Otherwise the store sends a message to `core`, which then responds.
    pub(super) fn on_data_stored(&mut self, id: DataId, core: CoreId, cx: &mut impl Context) {
        if core == cx.core() {
            self.on_data_added(id, cx);
        }
    }

    /// Responds to this core's uploads of data that is now durable.
    pub(crate) fn on_data_added(&mut self, id: DataId, cx: &mut impl Context) {
        for (request, status) in self.uploads.stored.remove(&id).unwrap_or_default() {
            self.respond_here(request, status, stored(id), cx);
        }
    }

    /// Fails the uploads of this data because the disk is full. A retry succeeds once the disk has space.
    pub(crate) fn on_data_stalled(&mut self, id: DataId, store: &mut Store, cx: &mut impl Context) {
        store.data.set_stalled(id);
        for (request, _) in self.uploads.stored.remove(&id).unwrap_or_default() {
            let Response { status, body } = refusal(503, DISK_FULL);
            self.respond_here(request, status, body, cx);
        }
    }
}

pub(super) fn response(bytes: Blob) -> web::Response<'static> {
    web::Response::blob(200, "application/octet-stream", bytes)
}

pub(super) fn unknown(id: DataId) -> Response {
    refusal(404, &format!("there is no data {id}"))
}

pub(super) fn no_room(limits: &Limits) -> Response {
    let limit = limits.data_bytes_max;
    let sentence =
        format!("large arguments and results have reached --data-bytes-max ({limit} bytes); try again later");
    refusal(429, &sentence)
}

pub(super) fn stored(id: DataId) -> Vec<u8> {
    format!("{{\"sha256\":\"{id}\"}}").into_bytes()
}

pub(super) fn data_id(request: &Request<'_, Endpoint>) -> Result<DataId, Response> {
    let text = request.parameters.get("id");
    DataId::parse(&text)
        .ok_or_else(|| refusal(422, "a data ID must be the SHA-256 of the data, as 64 hexadecimal digits"))
}
