//! Passes the events of a service to the parts of its executor. The events of streams go straight to `Executor::sockets`.

use super::{Executor, RELEASE_TIMER, SHUTDOWN_TIMER, THREAD_TIMER, WAKE_TIMER};
use crate::executor::budget::Budget;
use crate::executor::jobs::JobParcel;
use crate::executor::local_core::Continuation;
use crate::executor::net::Moving;
use crate::executor::setup::Setup;
use crate::executor::shutdown::ReportAgain;
use crate::executor::task::{Name, Role, Task};
use crate::executor::user::User;
use machine::file_io::FileReply;
use machine::udp::{UdpEvent, UdpId};
use machine::{ConnId, Context, CoreId, Input, Metrics, Parcel, Ticket, TimerId};
use std::io;

impl Executor {
    pub(crate) fn on_ready(&mut self, setup: &Setup) {
        if let Some(first_task) = setup.first_task.as_ref().filter(|_| self.core.shard.core == CoreId(0)) {
            self.spawn(Task::new(Role::Background, Name::BACKGROUND, first_task()));
        }
    }

    /// Polls the tasks while the input is lent to its stream, so the service need not advance. Returns false if no stream has this id.
    #[inline]
    pub(crate) fn on_bytes(
        &mut self,
        conn: ConnId,
        input: &mut Input<'_>,
        user: &mut impl User,
        cx: &mut impl Context,
    ) -> bool {
        let _scope = self.enter();
        let stream = self.sockets.recipient(conn);
        stream.map(|stream| stream.deliver(conn, input, cx, |cx| self.advance(user, cx))).is_some()
    }

    /// Returns the parcel if it belongs to the user. The shutdown counts that as a call that this core has served.
    pub(crate) fn on_parcel(
        &mut self,
        from: CoreId,
        parcel: Parcel,
        cx: &mut impl Context,
    ) -> Option<Parcel> {
        let _scope = self.enter();
        self.core.set_time(cx.clocks());
        let parcel = parcel.open().map(|job| self.on_job(from, job, cx)).err()?;
        let parcel = parcel.open().map(|moving| self.serve_moved(None, moving, cx)).err()?;
        let parcel = parcel.open().map(|event| self.sockets.on_event(event, cx)).err()?;
        let parcel = parcel.open::<ReportAgain>().err()?;
        self.shutdown.count_call();
        Some(parcel)
    }

    fn on_job(&mut self, from: CoreId, job: JobParcel, cx: &mut impl Context) {
        self.shutdown.count_call();
        self.jobs.receive(&self.core, from, job, cx);
    }

    pub(crate) fn on_transfer(&mut self, conn: Option<ConnId>, state: Parcel, cx: &mut impl Context) {
        let _scope = self.enter();
        self.serve_moved(conn, state.open().expect("an executor transfers only streams"), cx);
    }

    fn serve_moved(&mut self, conn: Option<ConnId>, moving: Moving<Continuation>, cx: &mut impl Context) {
        self.shutdown.count_received_task();
        let (stream, serve) = self.sockets.receive(conn, moving, cx);
        self.spawn(serve(stream));
    }

    /// Handles a timer of the executor, so that the service need not advance. Returns false for any other timer.
    pub(crate) fn on_timer(&mut self, timer: TimerId, user: &mut impl User, cx: &mut impl Context) -> bool {
        match timer {
            WAKE_TIMER => {
                self.is_wake_due = true;
                self.turn_began.get_or_insert(cx.now());
            }
            THREAD_TIMER => self.advance(user, cx),
            RELEASE_TIMER => {
                self.sockets.release_output(cx);
                self.advance(user, cx);
            }
            SHUTDOWN_TIMER => {
                self.time_out_shutdown(user, cx);
                self.advance(user, cx);
            }
            #[cfg(feature = "tokio-runtime")]
            super::TOKIO_TIMER => {}
            _ => return false,
        }
        true
    }

    /// Runs the tasks whose deadlines have passed, then those that have yielded, and then those of groups.
    /// The service calls it first in its `on_turn_end`.
    pub(crate) fn expire_timers(&mut self, user: &mut impl User, cx: &mut impl Context) {
        let _scope = self.enter();
        let has_expired = self.turn_began.is_some_and(|began| self.core.timers.expire(began));
        if std::mem::take(&mut self.is_wake_due) {
            self.wake_at = None;
            self.begin_event(cx);
            match self.turn_began.filter(|_| !self.core.is_simulated) {
                Some(turn_began) => self.run_backlog(turn_began, user, cx),
                None => self.run_steps(user, cx),
            }
            self.end_event(user, cx);
            if self.scheduler.has_tasks() {
                self.run_groups(user, cx);
            }
        } else if has_expired {
            self.advance(user, cx);
        }
    }

    /// The service calls it last in its `on_turn_end`, and must have left a simulated core by then.
    #[inline]
    pub(crate) fn end_turn(&mut self, cx: &mut impl Context) {
        if let Some(collect) = self.core.collector.take() {
            let _scope = self.enter();
            collect(&self.core, &mut |to, job, bytes| self.jobs.send(to, job, bytes, cx));
        }
        if self.shutdown.may_probe() && self.jobs.has_unprobed() && !self.jobs.is_probing() {
            self.shutdown.count_probe();
            self.jobs.probe(cx);
        }
        self.sockets.end_turn();
        self.turn_began = None;
        self.budget = if self.core.run_queue.draws_busy_turn() { Budget::BUSY } else { Budget::FULL };
        self.polls_before_turn = self.polls;
        self.yielded_before_turn = self.core.run_queue.yielded();
        #[cfg(feature = "tokio-runtime")]
        if let Some(tokio) = &self.tokio {
            tokio.end_turn(cx);
        }
    }

    pub(crate) fn on_work_done(&mut self, result: Parcel, cx: &mut impl Context) {
        let _scope = self.enter();
        self.pool.on_work_done(result, cx);
    }

    pub(crate) fn on_file_reply(&mut self, ticket: Ticket, reply: io::Result<FileReply>) {
        self.core.files.on_reply(ticket, reply);
    }

    pub(crate) fn on_udp_event(&mut self, socket: UdpId, event: UdpEvent, cx: &mut impl Context) {
        self.udp.on_event(socket, event, cx);
    }

    pub(crate) fn metrics(&self, into: &mut Metrics) {
        into.gauge("app_tasks", "handlers and spawned tasks that are running", self.unfinished() as i64);
        into.gauge("app_streams", "open streams of tasks", self.sockets.stream_count() as i64);
        self.core.call_counts.metrics(into);
        self.scheduler.metrics(into);
        self.core.files.metrics(into);
    }
}
