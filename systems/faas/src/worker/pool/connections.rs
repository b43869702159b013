//! The connections of slots. Each slot connects to the worker's socket, authenticates, and then reports on its tasks.

use super::SlotPool;
use crate::data::DataId;
use crate::dispatch::protocol::{AttemptEnd, FailureKind, Report};
use crate::pickle::{self, ErrorClass};
use crate::worker::kept_reports::ResultData;
use crate::worker::output_stream::OutputStream;
use crate::worker::slot::{AssignedTask, KillReason, Stage};
use crate::worker::slot_protocol::{Hello, InvalidRecord, SlotReport, read_hello, read_report};
use machine::{Blob, ConnId, Context, Input};
use std::collections::BTreeSet;
use wire::Outcome;

impl SlotPool {
    pub(in crate::worker) fn on_open(&mut self, conn: ConnId) {
        self.unidentified.push(conn);
    }

    pub(super) fn on_slot_bytes(&mut self, conn: ConnId, input: &mut Input<'_>, cx: &mut impl Context) {
        if let Some(at) = self.unidentified.iter().position(|other| *other == conn) {
            let is_slot = match read_hello(input.bytes()) {
                Outcome::Done { value, used } => {
                    input.consume(used);
                    self.identify(value, conn)
                }
                Outcome::Partial { need } => return input.require(need),
                Outcome::Fault(InvalidRecord) => false,
            };
            self.unidentified.swap_remove(at);
            if !is_slot {
                return cx.abort(conn);
            }
        }
        let Some(at) = self.slots.iter().position(|slot| slot.conn == Some(conn)) else {
            input.consume(input.bytes().len());
            return cx.abort(conn);
        };
        while !input.bytes().is_empty() {
            let is_valid = match read_report(input.bytes()) {
                Outcome::Done { value, used } => {
                    input.consume(used);
                    self.on_report(at, &value, cx)
                }
                Outcome::Partial { need } => return input.require(need),
                Outcome::Fault(InvalidRecord) => false,
            };
            if !is_valid {
                self.kill(at, KillReason::InvalidRecord, cx);
                return input.consume(input.bytes().len());
            }
        }
        if self.slots[at].stage == Stage::Ready && self.slots[at].finished >= self.tasks_per_process_max {
            self.slots[at].disconnect(self.config.app.is_some(), cx);
        }
    }

    /// Attaches a connection to its slot. Returns `false` unless `hello` has the process number (`launch`) and the secret of a starting
    /// slot.
    fn identify(&mut self, hello: Hello, conn: ConnId) -> bool {
        let slot = self.slots.iter_mut().find(|slot| {
            let is_starting = matches!(slot.stage, Stage::Starting(_));
            is_starting && slot.launch == hello.launch && slot.secret == hello.secret
        });
        let Some(slot) = slot else { return false };
        slot.connect(conn);
        if let Some(report) = self.on_ready.take() {
            report();
        }
        true
    }

    /// Handles a slot's report. Returns `false` if it is not for the task that the slot is running.
    fn on_report(&mut self, at: usize, report: &SlotReport<'_>, cx: &mut impl Context) -> bool {
        let slot = &mut self.slots[at];
        let is_match = |task: &mut AssignedTask| (task.id, task.attempt) == (report.task, report.attempt);
        if let Some(position) = report.output_position
            && slot.sent.front_mut().is_some_and(is_match)
        {
            slot.output.add(position, report.value);
            self.send_output(at, cx);
            return true;
        }
        if let Some(timeout) = report.timeout {
            // A sandboxed task must not be able to extend its own timeout.
            let is_valid = self.config.app.is_some() && slot.sent.front_mut().is_some_and(is_match);
            if is_valid {
                slot.sent[0].timeout = timeout;
            }
            return is_valid;
        }
        let Some(task) = slot.sent.pop_front_if(is_match) else { return false };
        slot.output = OutputStream::default();
        slot.children.clear();
        slot.finished += 1;
        let launch = slot.launch;
        slot.since = cx.now();
        self.last_progress = cx.now();
        if report.retires {
            slot.end_after(task.sequence);
        }
        self.run_times.record(task.function, report.run_us);
        let end = match report.failure {
            None => AttemptEnd::Completed(report.value),
            Some(kind) => AttemptEnd::Failed { kind, message: report.message, exception: report.value },
        };
        let total_us = cx.now().nanos_since(task.received) / 1000;
        let times = (total_us.saturating_sub(report.run_us), report.run_us);
        let data = match self.take_result_data(launch, report.data) {
            Ok(data) => data,
            Err(why) => {
                let message = &format!("the slot's data cannot be read: {why}");
                let exception = &pickle::exception(ErrorClass::Runtime, message);
                let end = AttemptEnd::Failed { kind: FailureKind::Result, message, exception };
                self.report(&task, &task.report(times, end), cx);
                return true;
            }
        };
        let traceback = String::from_utf8_lossy(report.traceback);
        let more = Report {
            printed: report.output,
            traceback: &traceback,
            data: report.data,
            ..task.report(times, end)
        };
        self.report_with_data(&task, &more, data, cx);
        true
    }

    /// Reads the data that a result refers to, which the slot has written to files.
    fn take_result_data(&self, launch: u64, data: &[[u8; 32]]) -> Result<ResultData, String> {
        let take = |id: &[u8; 32]| {
            let bytes = self.data.take_result(&self.config.directory, launch, DataId(*id))?;
            Ok((*id, Blob::from(bytes)))
        };
        // A result may refer to the same data several times, but there is only one file.
        data.iter().collect::<BTreeSet<_>>().into_iter().map(take).collect()
    }

    /// Handles a closed connection, which may be a slot's.
    pub(in crate::worker) fn on_close(&mut self, conn: ConnId, cx: &mut impl Context) {
        if self.zygote.owns(conn) {
            return;
        }
        if self.relay.owns(conn) {
            return self.on_relay_close(conn, cx);
        }
        cx.abort(conn);
        self.unidentified.retain(|other| *other != conn);
        if let Some(slot) = self.slots.iter_mut().find(|slot| slot.conn == Some(conn)) {
            slot.on_conn_closed(cx.now());
        }
    }
}
