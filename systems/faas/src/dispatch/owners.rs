//! A worker holds a lease on each task that it was given. This module delivers the changes of a lease to the task's owner, which is this
//! core, another core or the shared store.

use super::Dispatcher;
use crate::live_output::OutputPiece;
use crate::message::{ArchivedDispatchMessage, Cx, DispatchMessage, Message, WorkerKind};
use crate::persistence::AfterCommit;
use crate::tasks::{Attempt, AttemptResult, LeaseHolder, Owner};
use crate::uuid::Uuid;
use machine::{ConnId, CoreId, Peer};
use rkyv::primitive::{ArchivedU32, ArchivedU128};

/// A change of a lease.
#[derive(Debug)]
pub(crate) enum LeaseEvent {
    /// The attempt is running.
    Started(Attempt),
    /// The attempt has a result. Its worker keeps the result until [`Dispatcher::acknowledge`] is called.
    Result(AttemptResult),
    /// The attempt was lost with its worker or process, for this reason. It may have started.
    Lost(Attempt, String),
    /// The attempt has not started, and will not start.
    Returned(Attempt),
    /// The attempt was prefetched by a lost worker. It may have started, but does not count towards `--max-attempts`.
    Abandoned(Attempt),
    /// The worker continues the attempt without a connection, and is expected to resume it.
    Detached(Attempt),
    /// A worker asks to continue the attempt. It gets no tasks until [`Dispatcher::on_resume_answer`] is called.
    Resume(Attempt),
    /// The attempt has printed more output.
    Output(OutputPiece),
}

impl Dispatcher {
    /// Delivers an event about a lease of the worker on `conn`.
    pub(super) fn notify_owner(&mut self, owner: Owner, conn: ConnId, event: LeaseEvent, cx: &mut impl Cx) {
        if owner != Owner::Core(cx.core()) {
            return self.notify_lender(owner, event, cx);
        }
        let holder = LeaseHolder::Worker(conn);
        match event {
            LeaseEvent::Started(attempt) => self.store.mark_running(attempt, holder),
            LeaseEvent::Result(result) => self.store.complete(&result, holder, cx),
            LeaseEvent::Lost(attempt, reason) => self.store.lose_attempt(attempt, holder, &reason, cx),
            LeaseEvent::Returned(attempt) => self.store.give_back(attempt, holder, cx),
            LeaseEvent::Abandoned(attempt) => self.store.abandon(attempt, holder),
            LeaseEvent::Detached(attempt) => self.store.tasks.detach(attempt, holder, cx.clocks()),
            LeaseEvent::Output(piece) => self.store.output.append(&piece),
            LeaseEvent::Resume(attempt) => {
                let is_granted = self.store.resume(attempt, holder, cx);
                self.on_resume_answer(attempt, is_granted, cx);
            }
        }
    }

    /// Delivers an event to an owner other than this core.
    pub(super) fn notify_lender(&mut self, owner: Owner, event: LeaseEvent, cx: &mut impl Cx) {
        let Owner::Core(core) = owner else { return self.shared_events.push(event) };
        match event {
            LeaseEvent::Started(Attempt { task, number }) => {
                let started = DispatchMessage::Started { task: task.0, attempt: number };
                cx.send_to_core(core, Message::Dispatch(started));
            }
            LeaseEvent::Result(result) => {
                let (message, blob) = result.pack();
                cx.send_with_blob(Peer::Core(core), message, blob);
            }
            LeaseEvent::Lost(Attempt { task, number }, reason) => {
                cx.send_to_core(core, Message::AttemptLost { task: task.0, attempt: number, reason });
            }
            LeaseEvent::Returned(attempt) => self.lending.return_task(attempt, core, cx),
            LeaseEvent::Abandoned(Attempt { task, number }) => {
                let abandoned = DispatchMessage::Abandoned { task: task.0, attempt: number };
                cx.send_to_core(core, Message::Dispatch(abandoned));
            }
            LeaseEvent::Detached(Attempt { task, number }) => {
                cx.send_to_core(
                    core,
                    Message::Dispatch(DispatchMessage::Detached { task: task.0, attempt: number }),
                );
            }
            LeaseEvent::Output(OutputPiece { attempt: Attempt { task, number }, offset, text }) => {
                let output = DispatchMessage::Output { task: task.0, attempt: number, offset, text };
                cx.send_to_core(core, Message::Dispatch(output));
            }
            LeaseEvent::Resume(Attempt { task, number }) => {
                self.resuming.requests.entry(core).or_default().push((task.0, number));
            }
        }
    }

    /// Routes a message from the dispatcher of the core `from`.
    pub(crate) fn on_message(&mut self, from: CoreId, message: &ArchivedDispatchMessage, cx: &mut impl Cx) {
        let attempt = |task: ArchivedU128, number: ArchivedU32| Attempt {
            task: Uuid(task.to_native()),
            number: number.to_native(),
        };
        match message {
            ArchivedDispatchMessage::WorkerJoined { worker } => {
                self.detach_earlier_session(Uuid(worker.to_native()), cx)
            }
            ArchivedDispatchMessage::Resume { attempts } => {
                self.on_resume_request(from, attempts.iter().map(|held| attempt(held.0, held.1)), cx);
            }
            ArchivedDispatchMessage::Resumed { answers } => {
                for answer in answers.iter() {
                    self.on_resume_answer(attempt(answer.0, answer.1), answer.2, cx);
                }
            }
            ArchivedDispatchMessage::Detached { task, attempt: number } => {
                self.store.tasks.detach(attempt(*task, *number), LeaseHolder::Core(from), cx.clocks());
            }
            ArchivedDispatchMessage::Abandoned { task, attempt: number } => {
                self.store.abandon(attempt(*task, *number), LeaseHolder::Core(from));
            }
            ArchivedDispatchMessage::Unlogged { task, attempt: number } => {
                self.store.unlogged.add(attempt(*task, *number));
            }
            ArchivedDispatchMessage::Logged { task, attempt: number } => {
                self.store.unlogged.on_logged(attempt(*task, *number));
            }
            ArchivedDispatchMessage::ConfirmResults => {
                self.store.log.after_all(AfterCommit::ResultsStored(from))
            }
            ArchivedDispatchMessage::ResultsStored => self.on_results_stored(from),
            ArchivedDispatchMessage::Offer { tasks, kinds, rank_min } => {
                self.on_room(from, tasks.to_native(), kinds.iter().map(WorkerKind::from).collect());
                self.answer_offer(from, rank_min.into(), cx);
            }
            ArchivedDispatchMessage::Output { task, attempt: number, offset, text } => {
                let attempt = attempt(*task, *number);
                self.store.output.append(&OutputPiece {
                    attempt,
                    offset: offset.to_native(),
                    text: text.to_string(),
                });
            }
            ArchivedDispatchMessage::NextRank(next) => self.urgent.on_published(from, next.into()),
            ArchivedDispatchMessage::ConfirmReturn => {
                cx.send_to_core(from, Message::Dispatch(DispatchMessage::Requeued));
            }
            ArchivedDispatchMessage::Requeued => self.returns.on_requeued(from),
            ArchivedDispatchMessage::Started { task, attempt: number } => {
                self.store.mark_running(attempt(*task, *number), LeaseHolder::Core(from));
            }
            ArchivedDispatchMessage::OfferAnswered if self.urgent.is_offering => {
                self.urgent.is_offering = false
            }
            ArchivedDispatchMessage::OfferAnswered => self.offers.on_answer(cx.now()),
        }
    }
}
