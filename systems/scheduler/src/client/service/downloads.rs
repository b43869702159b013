//! Serves downloads of a job's output files from the server of the client web page. That server requests the list of the files' chunks (the
//! *manifest*) from the nodes. It then requests each chunk separately, so a download continues on another node if a node fails.

use super::requests::Endpoint;
use super::{ClientPage, Purpose};
use crate::client::failover::OutgoingRequest;
use machine::{ConnId, Context};
use serde_json::Value;
use web::Request;
use web::client::percent_encode;

/// The part of a download that a request to the nodes returns.
#[derive(Clone, Copy, Debug)]
pub(super) enum Piece {
    Manifest,
    Chunk,
}

impl ClientPage {
    pub(super) fn begin_download(&mut self, request: &Request<'_, Endpoint>, cx: &mut impl Context) {
        match self.downloads.admit(request) {
            Ok(()) => {
                let target =
                    format!("/api/v1/jobs/{}/manifest", percent_encode(&request.parameters.get("id")));
                self.request_piece(request.id.conn(), Piece::Manifest, target, cx);
            }
            Err((status, why)) => self.server.refuse(request.id, status, why, cx),
        }
    }

    /// Requests a manifest or a chunk from the nodes, with the credentials of the client that started the download.
    fn request_piece(&mut self, conn: ConnId, piece: Piece, target: String, cx: &mut impl Context) {
        let mut request = OutgoingRequest::new("GET", Purpose::Download(conn, piece), target);
        request
            .fields
            .extend(self.downloads.authorization(conn).map(|value| ("authorization".into(), value)));
        self.failover.send(request, cx);
    }

    pub(super) fn on_piece(
        &mut self,
        (conn, piece): (ConnId, Piece),
        status: u16,
        body: Vec<u8>,
        cx: &mut impl Context,
    ) {
        let (status, why) = match (status, piece) {
            (200, Piece::Chunk) => return self.downloads.on_chunk(conn, body.into(), cx),
            (200, Piece::Manifest) => match serde_json::from_slice(&body) {
                Ok(files) => return self.downloads.on_manifest(conn, files),
                Err(error) => (502, format!("the node's manifest is invalid: {error}")),
            },
            _ => {
                let refusal: Value = serde_json::from_slice(&body).unwrap_or_default();
                (status, refusal["error"].as_str().unwrap_or("the node has refused the download").into())
            }
        };
        self.downloads.fail(conn, (status, &why), &mut self.server, cx);
    }

    pub(super) fn continue_downloads(&mut self, cx: &mut impl Context) {
        for (conn, digest) in self.downloads.step(&mut self.server, cx) {
            self.request_piece(conn, Piece::Chunk, format!("/api/v1/chunks/{digest}"), cx);
        }
    }
}
