//! The demo replica that `balancer replica` runs. It responds with a greeting and its id, and answers heartbeats.
//!
//! It is implemented as a service on the same runtime, so that it can keep up with the balancer.

use crate::control::error_body;
use machine::{Address, ConnId, Context, DisconnectReason, Input, Instant, Metrics, Opened, Service};
use std::collections::BTreeMap;
use wire::Outcome;
use wire::http::{Body, Framing, HeadWriter, Limits, Method, RequestReader, Version};

/// The configuration of a demo replica.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DemoConfig {
    /// The listen address.
    pub listen: Address,
    /// The id that appears in the greeting.
    pub id: u64,
}

#[derive(Debug)]
struct Client {
    reader: RequestReader,
    /// The decoder for the rest of the request body, and the response to send when the body ends.
    body: Option<(Body, Response)>,
}

#[derive(Debug)]
struct Response {
    status: u16,
    text: String,
    version: Version,
    keep_alive: bool,
    is_head: bool,
}

/// A demo replica.
#[derive(Debug)]
pub struct DemoReplica {
    config: DemoConfig,
    clients: BTreeMap<ConnId, Client>,
    scratch: Vec<u8>,
    requests: u64,
}

impl DemoReplica {
    fn route(&self, method: Method<'_>, path: &str) -> (u16, String) {
        match (method, path) {
            (Method::Get | Method::Head, "/home") => {
                let id = self.config.id;
                (200, format!("{{\"message\":\"Hello from Server: {id}\",\"status\":\"successful\"}}\n"))
            }
            (Method::Get | Method::Head, "/heartbeat") => (200, String::new()),
            _ => (404, error_body("Page not found")),
        }
    }

    fn respond(&mut self, conn: ConnId, response: &Response, cx: &mut impl Context<Message = ()>) {
        self.requests += 1;
        self.scratch.clear();
        let mut writer = HeadWriter::response(&mut self.scratch, Version::Http11, response.status, "");
        writer.known("Content-Type", "application/json");
        writer.framing(Framing::Length(response.text.len() as u64));
        writer.persistence(response.version, response.keep_alive);
        writer.end();
        if !response.is_head {
            self.scratch.extend_from_slice(response.text.as_bytes());
        }
        cx.write(conn, &self.scratch);
        if !response.keep_alive {
            self.clients.remove(&conn);
            cx.close(conn);
        }
    }

    /// Reads a head or part of a body. Returns false if more input is needed or the connection has ended.
    fn read(&mut self, conn: ConnId, input: &mut Input<'_>, cx: &mut impl Context<Message = ()>) -> bool {
        let Some(client) = self.clients.get_mut(&conn) else { return false };
        if let Some((body, _)) = &mut client.body {
            let Ok(piece) = body.next(input.bytes()) else {
                self.clients.remove(&conn);
                cx.abort(conn);
                return false;
            };
            input.consume(piece.used);
            if !body.is_done() {
                return piece.used > 0;
            }
            if let Some((_, response)) = client.body.take() {
                self.respond(conn, &response, cx);
            }
            return true;
        }
        match client.reader.next(input.bytes()) {
            Outcome::Done { value: head, used } => {
                let body = Body::new(head.framing, Limits::default());
                let (status, text) = self.route(head.method, head.path());
                let (version, keep_alive) = (head.version, head.persistent);
                let is_head = head.method == Method::Head;
                let response = Response { status, text, version, keep_alive, is_head };
                if head.expects_continue && !body.is_done() {
                    cx.write(conn, b"HTTP/1.1 100 Continue\r\n\r\n");
                }
                input.consume(used);
                if body.is_done() {
                    self.respond(conn, &response, cx);
                } else if let Some(client) = self.clients.get_mut(&conn) {
                    client.body = Some((body, response));
                }
                true
            }
            Outcome::Partial { need: _ } => false,
            Outcome::Fault(fault) => {
                let (status, text) = (fault.status(), error_body(&fault.to_string()));
                let version = Version::Http11;
                let response = Response { status, text, version, keep_alive: false, is_head: false };
                self.respond(conn, &response, cx);
                false
            }
        }
    }
}

impl Service for DemoReplica {
    type Config = DemoConfig;
    type Message = ();

    fn start(config: &DemoConfig, cx: &mut impl Context<Message = ()>) -> Self {
        cx.listen(config.listen.clone());
        Self { config: config.clone(), clients: BTreeMap::new(), scratch: Vec::new(), requests: 0 }
    }

    fn on_open(&mut self, conn: ConnId, _: Opened, _: &mut impl Context<Message = ()>) {
        self.clients.insert(conn, Client { reader: RequestReader::new(Limits::default()), body: None });
    }

    fn on_bytes(&mut self, conn: ConnId, input: &mut Input<'_>, cx: &mut impl Context<Message = ()>) {
        while !input.bytes().is_empty() && self.read(conn, input, cx) {}
    }

    fn on_read_closed(&mut self, conn: ConnId, cx: &mut impl Context<Message = ()>) {
        if self.clients.remove(&conn).is_some() {
            cx.close(conn);
        }
    }

    fn on_close(&mut self, conn: ConnId, _: DisconnectReason, _: &mut impl Context<Message = ()>) {
        self.clients.remove(&conn);
    }

    fn on_shutdown(&mut self, _: Instant, cx: &mut impl Context<Message = ()>) {
        cx.shutdown_complete();
    }

    fn metrics(&self, into: &mut Metrics) {
        into.counter("replica_requests_total", "requests answered", self.requests);
    }
}
