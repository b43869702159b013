//! Moves a response at its client's pace, and ends the response or the connection.

use super::buffering::{DiskFault, Ending};
use super::client::{Client, Phase, redeliver_input};
use super::drain::LINGER;
use super::{Proxy, compressing};
use crate::compression::Compressor;
use crate::message::Context;
use crate::timer::timer_of;
use machine::shortage::{ReserveRequest, is_shortage};
use machine::{ConnId, Parcel, RuntimeRequests};

impl Proxy {
    /// Handles a connection that has become writable again. If `conn` leads to a replica, the proxy resumes reading from
    /// the client. If `conn` leads to a client, the proxy resumes reading from the replica, or reads the client's next request.
    pub(crate) fn on_writable(&mut self, conn: ConnId, cx: &mut impl Context) {
        if let Some(upstream) = self.upstreams.get(conn) {
            if let Some(client) = upstream.client {
                self.resume_client(client, cx);
            }
            return;
        }
        match self.clients.get(conn).map(|client| client.phase) {
            Some(Phase::Idle) => self.resume_client(conn, cx),
            Some(_) => self.continue_response(conn, cx),
            None => self.approvals.on_writable(conn, cx),
        }
    }

    /// Lets the backlog, the compressor, the file and the replica of a response continue, as far as their output is accepted.
    pub(super) fn continue_response(&mut self, conn: ConnId, cx: &mut impl Context) {
        let Some(Client { output, upstream, .. }) = self.clients.get_mut(conn) else { return };
        let has_progressed = output.advance(conn, &mut self.response_buffers, &self.spool_disk, cx);
        if let Some(from) = *upstream
            && let Some(at) = output.relieve_replica(conn, &mut self.response_buffers, &self.spool_disk, cx)
        {
            cx.set_timer_at(timer_of(from), at);
        }
        match output.due_ending() {
            Some(Ending::Complete) => return self.end_response(conn, cx),
            Some(Ending::Cut) => return self.cut_response(conn, cx),
            None if has_progressed => self.await_more(conn, false, cx),
            None => {}
        }
        self.request_step(conn, cx);
        self.continue_download(conn, cx);
        self.pause_or_resume_replica(conn, cx);
    }

    fn pause_or_resume_replica(&mut self, conn: ConnId, cx: &mut impl Context) {
        let Some(client) = self.clients.get(conn) else { return };
        let Some(from) = client.upstream else { return };
        let Some(upstream) = self.upstreams.get_mut(from) else { return };
        let has_room =
            client.output.has_room(conn, cx) && client.compressor().is_none_or(Compressor::wants_input);
        match (core::mem::replace(&mut upstream.is_paused, !has_room), has_room) {
            (false, false) => cx.pause(from),
            (true, true) => {
                cx.resume(from);
                // Restart the response timeout, because the time for which the replica's connection was paused must not count.
                if client.phase == Phase::Responding && !client.output.is_behind() {
                    self.await_more(conn, false, cx);
                }
            }
            (false, true) | (true, false) => {}
        }
    }

    /// Ends a response's wait for its first chunk, or for a blocked client.
    pub(super) fn on_upstream_timer(&mut self, conn: ConnId, cx: &mut impl Context) {
        let Some(upstream) = self.upstreams.get(conn) else { return };
        if upstream.first_chunk_by.is_some() && !upstream.is_paused {
            redeliver_input(conn, cx);
        } else if let Some(client) = upstream.client {
            self.continue_response(client, cx);
        }
    }

    pub(crate) fn on_buffer_work_done(&mut self, result: Parcel, cx: &mut impl Context) {
        let job = self.response_buffers.on_work_done(result, cx);
        // The waiting responses go first, so that all take turns.
        while let Some(conn) = self.response_buffers.next_turn() {
            self.clients.get_mut(conn).into_iter().for_each(|client| client.output.on_turn());
            self.continue_response(conn, cx);
        }
        let Some(job) = job else { return };
        let conn = job.key.conn;
        let Some(client) = self.clients.get_mut(conn).filter(|client| client.output.owns(job.key)) else {
            return self.response_buffers.abandon(job, cx);
        };
        match client.output.on_job_done(job, cx) {
            Ok(()) => {}
            Err(DiskFault::Write(error)) => {
                if is_shortage(&error) {
                    cx.runtime_requests().descriptor_reserve(ReserveRequest::Reclaim);
                }
                let cause = format!("cannot write a temporary file: {error}");
                self.log_failure(conn, format_args!("a response was not buffered"), &cause, cx);
            }
            Err(DiskFault::Read(error)) => {
                let cause = format!("cannot read a temporary file: {error}");
                self.log_failure(conn, format_args!("a response was cut short"), &cause, cx);
                return self.abort_client(conn, cx);
            }
        }
        self.continue_response(conn, cx);
    }

    pub(super) fn request_step(&mut self, conn: ConnId, cx: &mut impl Context) {
        if let Some(client) = self.clients.get_mut(conn)
            && let Some(plan) = client.plan.as_deref_mut()
            && client.output.has_room(conn, cx)
        {
            self.compressing.request(plan, cx);
        }
    }

    pub(crate) fn run_compression_steps(&mut self, cx: &mut impl Context) {
        while let Some((conn, stepped)) = self.compressing.run_next(&mut self.clients, cx) {
            match stepped {
                compressing::Stepped::Unfinished => self.continue_response(conn, cx),
                compressing::Stepped::Complete => self.end_response(conn, cx),
                compressing::Stepped::Failed => self.cut_response(conn, cx),
            }
        }
    }

    /// Ends a request whose response is complete, as soon as no part of it is buffered.
    pub(super) fn end_response(&mut self, conn: ConnId, cx: &mut impl Context) {
        let Some(client) = self.clients.get_mut(conn) else { return };
        if client.output.defer(Ending::Complete) {
            return self.drain_backlog(conn, cx);
        }
        if let Some(entry) = client.log.take() {
            self.access_log.write(entry, cx.clocks());
        }
        if client.keep_alive { self.await_request(conn, cx) } else { self.close_client(conn, cx) }
    }

    /// Releases the sources of a response of which only the backlog is left.
    fn drain_backlog(&mut self, conn: ConnId, cx: &mut impl Context) {
        let Some(client) = self.clients.get_mut(conn) else { return };
        client.plan.iter_mut().for_each(|plan| plan.compressor = None);
        if let Some(from) = client.upstream.take() {
            self.end_upstream(from, cx);
        }
        self.continue_response(conn, cx);
    }

    /// Prepares the client's connection for its next request.
    pub(super) fn await_request(&mut self, conn: ConnId, cx: &mut impl Context) {
        let Some(client) = self.clients.get_mut(conn) else { return };
        client.phase = Phase::Idle;
        client.idle_since = cx.now();
        client.trim_buffer();
        client.output.reset(&mut self.response_buffers, cx);
        client.end_plan(&mut self.jobs, cx);
        if client.has_ended() {
            return self.close_client(conn, cx);
        }
        client.resume(conn, cx);
        let span = if self.shutdown.is_some() { LINGER } else { self.config.timeouts.idle };
        self.set_deadline(conn, cx.now() + span, cx);
    }

    /// Handles a closed client connection and cancels its request.
    pub(crate) fn on_client_close(&mut self, conn: ConnId, cx: &mut impl Context) {
        self.end_client(conn, |_| {}, cx);
    }

    /// Closes a client's connection after its buffered output has been sent.
    pub(super) fn close_client(&mut self, conn: ConnId, cx: &mut impl Context) {
        self.end_client(conn, |cx| cx.close(conn), cx);
    }

    /// Ends a truncated response. The client receives the data that has arrived so far, and can tell from the framing
    /// that the response is incomplete. If the framing would not show the truncation, the connection is reset instead.
    pub(super) fn cut_response(&mut self, conn: ConnId, cx: &mut impl Context) {
        let Some(client) = self.clients.get_mut(conn) else { return };
        if client.output.defer(Ending::Cut) {
            self.drain_backlog(conn, cx);
        } else if client.fin_hides_truncation {
            self.abort_client(conn, cx);
        } else {
            self.close_client(conn, cx);
        }
    }

    /// Resets a client's connection and discards unsent data.
    pub(super) fn abort_client(&mut self, conn: ConnId, cx: &mut impl Context) {
        self.end_client(conn, |cx| cx.abort(conn), cx);
    }

    fn end_client<C: Context>(&mut self, conn: ConnId, end: impl FnOnce(&mut C), cx: &mut C) {
        let Some(mut client) = self.clients.remove(conn) else { return };
        let unsent_bytes = client.output.reset(&mut self.response_buffers, cx);
        client.log.iter_mut().for_each(|entry| entry.bytes -= unsent_bytes);
        client.end_entry(&mut self.access_log, cx.clocks());
        client.end_plan(&mut self.jobs, cx);
        cx.cancel_timer(timer_of(conn));
        end(cx);
        if let Some(index) = client.queued_for
            && self.pools[client.pool].view.cancel_wait(index, client.ticket)
        {
            self.freed.push((client.pool, index));
        }
        if let Some(to) = client.upstream {
            self.end_upstream(to, cx);
        }
        self.close_private_upstreams(conn, cx);
    }
}
