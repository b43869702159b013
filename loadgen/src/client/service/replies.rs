//! Checks and counts replies, and accounts for the requests on lost connections.

use super::Client;
use crate::client::request::{Purpose, Reply, Request, Success};
use crate::measurement::{Arrivals, EntryKind, ErrorKind, NO_VALUE, RequestTimes};
use crate::options::{OperationKind, ValueSizes};
use crate::plan::{Operation, Stage, ValueCheck, check_value, value_version};
use machine::Instant;

impl Client {
    pub(super) fn on_reply(
        &mut self,
        index: u32,
        request: Request,
        reply: Reply<'_>,
        received: Instant,
        now: Instant,
    ) {
        self.last_reply = now;
        self.stalls.record_reply();
        match request.purpose {
            Purpose::Ping => {
                self.dialler.on_dial_ended();
                if let Reply::Error(_) = reply {
                    self.result.record_errors(ErrorKind::Refused, 1, true);
                }
                return;
            }
            Purpose::Preparation => return,
            Purpose::Operation if self.stage == Stage::ReadingBack => {
                return self.on_read_back(index, request, reply, now);
            }
            Purpose::Operation => {}
        }
        self.forget_redirect(&request);
        self.record_history(index, request, reply, now);
        let times = RequestTimes::new(request.due, request.ready, request.sent, received, now);
        let statistics = &mut self.result;
        if let (true, Some(status)) = (request.measured, reply.status()) {
            statistics.statuses.record(status);
        }
        match request.check(reply, &self.load) {
            Err(kind) => statistics.record_failure(kind, times, request.measured),
            Ok(_) if self.stage == Stage::Preloading => statistics.preloaded += 1,
            Ok(success) => {
                statistics.misses += u64::from(request.measured && success == Success::Miss);
                self.count_success(&request, times, received);
            }
        }
    }

    #[inline]
    pub(super) fn count_success(&mut self, request: &Request, times: RequestTimes, received: Instant) {
        self.result.record_reply(times, request.measured);
        if let Some(arrivals) = self.arrivals_at(received) {
            arrivals.record_reply(received);
        }
    }

    #[inline]
    pub(super) fn count_bytes(&mut self, count: usize, received: Instant) {
        self.result.received += count as u64;
        if let Some(arrivals) = self.arrivals_at(received) {
            arrivals.bytes += count as u64;
        }
    }

    #[inline]
    pub(super) fn count_sent(&mut self, count: usize, now: Instant) {
        if let Some(Arrivals { sent_bytes: Some(sent), .. }) = self.arrivals_at(now) {
            *sent += count as u64;
        }
    }

    /// Returns the counters for rates if `received` lies within the measurement. With `--requests`, it lasts until the last reply.
    #[inline]
    fn arrivals_at(&mut self, received: Instant) -> Option<&mut Arrivals> {
        let is_within = match (self.stage, self.requests_left) {
            (Stage::Running | Stage::Draining, Some(_)) => received >= self.window.from,
            (Stage::Running | Stage::Draining, None) => self.window.is_measured(received),
            (Stage::Connecting | Stage::Preloading | Stage::ReadingBack | Stage::Finished, _) => false,
        };
        is_within.then_some(&mut self.result.arrived)
    }

    /// Adds the operation to the history. The history identifies values by the version number that is embedded in them. An invalid value
    /// has no such number, so a read that returned an invalid value is left out of the history and is counted only as an error.
    #[inline]
    fn record_history(&mut self, index: u32, request: Request, reply: Reply<'_>, now: Instant) {
        let Some(history) = &mut self.result.history else { return };
        if self.stage == Stage::Preloading {
            return;
        }
        let Operation { kind, key, version } = request.operation;
        let (kind, version, returned) = match kind {
            // A write may have taken effect even if the server replied with an error, for example when its replicas did
            // not answer.
            OperationKind::Set => (EntryKind::Write, version, (reply == Reply::Done).then_some(now)),
            OperationKind::Get => match version_in(reply, key, &self.load.value_sizes) {
                Some(version) => (EntryKind::Read, version, Some(now)),
                None => return,
            },
            OperationKind::Del => return,
        };
        history.record(index, kind, (key, version), request.sent, returned);
    }

    fn on_read_back(&mut self, index: u32, request: Request, reply: Reply<'_>, now: Instant) {
        let key = request.operation.key;
        match (version_in(reply, key, &self.load.value_sizes), &mut self.result.history) {
            (Some(version), Some(history)) => {
                history.record(index, EntryKind::FinalRead, (key, version), request.sent, Some(now));
            }
            _ => self.keys.retry_later(key),
        }
    }

    /// Records a failed request with the time that it waited. Timeouts are detected slightly late, so the wait of a
    /// request that timed out is capped at the configured timeout.
    pub(super) fn record_failure(&mut self, kind: ErrorKind, request: &Request, now: Instant) {
        self.forget_redirect(request);
        let given_up =
            if kind == ErrorKind::Timeout { now.min(request.sent + self.load.timeout) } else { now };
        let times = RequestTimes::new(request.due, request.ready, request.sent, given_up, given_up);
        self.result.record_failure(kind, times, request.measured);
        if let Some(of_command) = self.command_times(request) {
            of_command.record_failure(times.response, None);
        }
    }

    /// Counts the errors of a lost connection or a failed dial. A lost connection is reopened if the current stage still sends new
    /// requests.
    ///
    /// The first request in flight fails with `kind`, and the other requests count as lost. However, if `kind` is a timeout, all requests
    /// count as timeouts.
    ///
    /// If no request was in flight, the connection itself counts as one error, with two exceptions. First, a failed dial is not counted in
    /// a fixed-rate run or in a cluster, because the requests that could not be sent are counted instead. Second, it is not an error if a
    /// cluster node that owns no slots closes an idle connection.
    pub(super) fn on_connection_lost(&mut self, index: u32, kind: ErrorKind, now: Instant) {
        let stage = self.stage;
        let reads_back = stage == Stage::ReadingBack;
        let (was_open, lost) = self.connections.on_close(index);
        let lost: Vec<Request> = lost.collect();
        let was_idle = lost.is_empty();
        let mut is_counted = reads_back;
        for request in lost {
            let behind = if kind == ErrorKind::Timeout { kind } else { ErrorKind::Lost };
            let kind = if is_counted { behind } else { kind };
            match request.purpose {
                Purpose::Operation if reads_back => self.keys.retry_later(request.operation.key),
                Purpose::Operation => self.record_failure(kind, &request, now),
                Purpose::Ping => self.result.record_errors(kind, 1, true),
                Purpose::Preparation => {}
            }
            is_counted |= request.purpose != Purpose::Preparation;
            if let (Some(history), Purpose::Operation, OperationKind::Set, Stage::Running | Stage::Draining) =
                (&mut self.result.history, request.purpose, request.operation.kind, stage)
            {
                let Operation { key, version, .. } = request.operation;
                history.record(index, EntryKind::Write, (key, version), request.sent, None);
            }
        }
        self.on_node_error(index, (!was_open).then_some(kind), now);
        let is_routing = self.routing.is_some() && stage != Stage::Connecting;
        let is_error = match was_open {
            true => self.retired_node(index).is_none(),
            false => !is_routing && !self.pacing.is_open_loop(),
        };
        if !is_counted && is_error {
            let measured = match stage {
                Stage::Connecting => true,
                Stage::Preloading | Stage::ReadingBack => false,
                Stage::Running | Stage::Draining | Stage::Finished => now >= self.window.from,
            };
            self.result.record_errors(kind, 1, measured);
        }
        match was_open {
            true if matches!(stage, Stage::Preloading | Stage::Running | Stage::ReadingBack) => {
                self.dialler.want(index);
            }
            // In the connecting stage, the dialler counts a dial as in flight until its ping is answered. This ping will never be answered,
            // so end the dial here.
            true if stage == Stage::Connecting && !was_idle => self.dialler.on_dial_ended(),
            true => {}
            false => {
                self.dialler.on_dial_ended();
                if stage == Stage::Connecting && kind == ErrorKind::DialTimeout && self.connections.open == 0
                {
                    // The server is unreachable. The remaining dials would only time out too, one batch after another.
                    self.dialler.want_only(core::iter::empty());
                }
                // A run without a duration does not retry failed dials, because the run would otherwise wait forever for a server that is
                // gone. In a cluster, however, dials are retried while any node still replies.
                let is_cluster_alive = is_routing && now.since(self.last_reply) < self.load.timeout;
                if reads_back || is_cluster_alive || stage == Stage::Running && self.load.duration.is_some() {
                    self.dialler.retry(index, now);
                }
            }
        }
    }
}

/// Returns the version number that is embedded in the reply's value. Returns `NO_VALUE` if the key is missing, or `None` if the reply is
/// invalid.
fn version_in(reply: Reply<'_>, key: u64, sizes: &ValueSizes) -> Option<u64> {
    match reply {
        Reply::Value(value) if check_value(value, key, sizes) == ValueCheck::Right => value_version(value),
        Reply::Missing => Some(NO_VALUE),
        _ => None,
    }
}
