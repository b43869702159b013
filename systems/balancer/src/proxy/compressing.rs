//! Decides which responses are compressed, and runs their [compressors](crate::compression).
//!
//! A replica or a file only fills its response's backlog. The steps run from a timer, in turns, with a budget for each turn of the event
//! loop. The response ends with its last step, which may be after the replica has been released.

use super::client::Client;
use super::entity_tags;
use super::plan::{Plan, RequestKey};
use crate::compression::{Compressor, LongResponses, SpareEncoders};
use crate::connection_table::ConnectionTable;
use crate::message::Context;
use crate::rules::HeadEditor;
use crate::timer::Timer;
use machine::ConnId;
use std::collections::VecDeque;
use std::time::Duration;
use web::encoding::Encoding;
use wire::http::{Asked, Version, has_token};

/// A shorter body fits into one packet anyway.
const LENGTH_MIN: u64 = 256;
/// A core compresses about this many bytes before it handles its other events.
const TURN_BYTES: usize = 256 * 1024;
/// Setting up an encoder costs about as much as compressing this many bytes.
const STEP_COST_BYTES: usize = 4096;

/// The properties of a response that are not in its headers.
#[derive(Clone, Copy, Debug)]
pub(super) struct Body {
    pub(super) status: u16,
    pub(super) length: Option<u64>,
    pub(super) asked: Asked,
    pub(super) version: Version,
    /// Whether the body is a static file, rather than a replica's.
    pub(super) is_file: bool,
}

impl Plan {
    /// Starts compression if the response and the client allow it, and edits the head. The response must have a compressible type, or
    /// status 304.
    pub(super) fn begin_compression(&mut self, head: &mut HeadEditor<'_>, body: Body, long: &LongResponses) {
        let Some(encoding) = self.choose_encoding(head, body) else { return };
        if body.asked != Asked::Head {
            let Some(compressor) = Compressor::new(encoding, body.length, long) else { return };
            self.compressor = Some(compressor.into());
        }
        declare_encoding(head, encoding, body);
        head.set("Transfer-Encoding", "chunked");
    }

    /// Returns the encoding for the body, if it is to be compressed, and makes the edits that the head needs either way.
    pub(super) fn choose_encoding(&self, head: &mut HeadEditor<'_>, body: Body) -> Option<Encoding> {
        if body.status == 304 {
            entity_tags::match_held(head, &self.held_tags, self.encodings);
        }
        let has = |name, token| head.values(name).any(|value| has_token(value, token));
        let is_fixed =
            ["content-encoding", "trailer"].into_iter().any(|name| head.values(name).next().is_some())
                || has("cache-control", "no-transform")
                || body.length.is_some_and(|length| length < LENGTH_MIN);
        if is_fixed || matches!(body.status, ..200 | 204 | 205 | 412 | 416) {
            return None;
        }
        if !has("vary", "accept-encoding") && !has("vary", "*") {
            head.add("Vary", "Accept-Encoding");
        }
        // An HTTP/1.0 client knows no chunks, and could not detect a truncated body. A range refers to the uncompressed bytes.
        let encoding =
            self.encodings.iter().next().filter(|_| body.version == Version::Http11 && body.status != 206)?;
        (body.status != 304).then_some(encoding)
    }
}

/// Edits the head for a compressed body. The caller must add the framing.
pub(super) fn declare_encoding(head: &mut HeadEditor<'_>, encoding: Encoding, body: Body) {
    ["content-length", "accept-ranges", "content-digest", "content-md5", "digest", "repr-digest"]
        .into_iter()
        .for_each(|name| head.remove(name));
    head.add("Content-Encoding", encoding.name());
    entity_tags::distinguish(head, encoding, body.is_file);
}

/// The state of a response after a step.
#[derive(Clone, Copy, Debug)]
pub(super) enum Stepped {
    Unfinished,
    Complete,
    Failed,
}

/// The responses of a core that wait for a compression step.
#[derive(Debug, Default)]
pub(super) struct StepQueue {
    waiting: VecDeque<RequestKey>,
    spare_encoders: SpareEncoders,
    /// The part of [`TURN_BYTES`] that this turn has used.
    spent_bytes: usize,
}

impl StepQueue {
    /// Queues a response for a step, if its compressor has work. The output must have room for the result.
    pub(super) fn request(&mut self, plan: &mut Plan, cx: &mut impl Context) {
        if plan.awaits_step || !plan.compressor.as_ref().is_some_and(|compressor| compressor.has_work()) {
            return;
        }
        plan.awaits_step = true;
        self.waiting.push_back(plan.key);
        if self.waiting.len() == 1 {
            self.update_timer(cx);
        }
    }

    /// Runs the next step and sends its output. Returns `None` once this turn has no more steps.
    pub(super) fn run_next(
        &mut self,
        clients: &mut ConnectionTable<Client>,
        cx: &mut impl Context,
    ) -> Option<(ConnId, Stepped)> {
        while self.spent_bytes < TURN_BYTES
            && let Some(key) = self.waiting.pop_front()
        {
            let Some(client) = clients.get_mut(key.conn) else { continue };
            let Some(plan) = client.plan.as_deref_mut().filter(|plan| plan.key == key) else { continue };
            plan.awaits_step = false;
            let step = plan.compressor.as_mut().map(|compressor| compressor.step(&mut self.spare_encoders));
            let Some(Ok(step)) = step else { return Some((key.conn, Stepped::Failed)) };
            self.spent_bytes += STEP_COST_BYTES + step.consumed;
            client.output.write(key.conn, &step.output, true, step.is_last.then_some(&[]), cx);
            client.log.iter_mut().for_each(|entry| entry.bytes += step.output.len() as u64);
            return Some((key.conn, if step.is_last { Stepped::Complete } else { Stepped::Unfinished }));
        }
        self.spent_bytes = 0;
        self.update_timer(cx);
        None
    }

    /// The delay moves the steps to the next turn.
    fn update_timer(&self, cx: &mut impl Context) {
        cx.set_timer_at(
            Timer::Compression.id(),
            (!self.waiting.is_empty()).then(|| cx.now() + Duration::from_nanos(1)),
        );
    }
}
