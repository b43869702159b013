//! Passes each message from a core, including this one, to its handler, and sends the reply if the message is a
//! request.

use super::Waves;
use super::coordinator::{CONFIRMATION_TIMEOUT, Unconfirmed};
use super::waves::proceed;
use crate::message::{ArchivedMessage, Cx, Message, Recipient, ReplyTo, TaskMove, send_done, send_refusal};
use crate::tasks::{Task, TaskQueues, TransferId};
use crate::topology::UnitId;
use crate::topology::request::{ChangeRequest, Refusal};
use crate::wave::WaveId;
use crate::wave::message::to_native;
use crate::wave::recording::{Recording, Step};
use core::time::Duration;
use machine::{CoreId, Instant, Peer};

impl Waves {
    pub(super) fn on_peer_message(
        &mut self,
        from: Peer,
        message: &ArchivedMessage,
        blob: &[u8],
        cx: &mut impl Cx,
    ) {
        let Peer::Core(from) = from else { unreachable!("there is only one node") };
        let Self { config, network, units, waves, transfers, coordinator, api, events, .. } = self;
        let now = cx.now();
        match message {
            ArchivedMessage::Wave(batch) => waves.receive(batch, units.core_state(now, network, events)),
            ArchivedMessage::StartWave { algorithm, purpose, unit, reply_to } => {
                let (kind, unit) = ((to_native(algorithm), to_native(purpose)), UnitId(unit.to_native()));
                let reply_to: ReplyTo = to_native(reply_to);
                let core = units.core_state(now, network, events);
                let wave = waves.start(kind, unit, reply_to, network, core);
                // `Request` and `Asker` recipients always get `WaveStarted`. A `ResultRequest` waits for the wave's result
                // instead, so it gets `WaveStarted` only if the wave could not be started.
                if wave.is_none() || matches!(reply_to.recipient, Recipient::Request(_) | Recipient::Asker(_))
                {
                    let wave = wave.map(WaveId::to_bits);
                    cx.send_to_core(CoreId(reply_to.core), Message::WaveStarted { reply_to, wave });
                }
            }
            ArchivedMessage::WaveStarted { reply_to, wave } => {
                let wave = wave.as_ref().map(|wave| WaveId::from_bits(wave.to_native()));
                api.wave_started(to_native(&reply_to.recipient), wave, cx);
            }
            ArchivedMessage::SpanningTree(reply_to) => {
                api.spanning_tree(to_native(&reply_to.recipient), blob, cx);
            }
            ArchivedMessage::UnitsDecided { wave, units } => {
                let wave = WaveId::from_bits(wave.to_native());
                let units = units.iter().map(|unit| UnitId(unit.to_native()));
                let next = waves.started.units_decided(wave, units, network, now);
                proceed(wave, next, events, cx);
            }
            ArchivedMessage::CountWave { wave, is_over } => {
                let (wave, running) = (wave.to_native(), &mut waves.running);
                let id = WaveId::from_bits(wave);
                let counts = if *is_over { running.finish(id, now) } else { running.counts(id) };
                cx.send_to_core(from, Message::WaveCounted { wave, counts });
            }
            ArchivedMessage::WaveCounted { wave, counts } => {
                let wave = WaveId::from_bits(wave.to_native());
                let intact_version = network.intact_version();
                let next = waves.started.add_counts(wave, &to_native(counts), intact_version, now);
                proceed(wave, next, events, cx);
            }
            ArchivedMessage::Broadcast => api.broadcast(blob, cx),
            ArchivedMessage::RequestChange { request, reply_to } => {
                self.on_change_request(to_native(request), to_native(reply_to), cx);
            }
            ArchivedMessage::ApplyChange { change, at } => {
                self.apply(&to_native(change), Instant::from_nanos(at.to_native()));
            }
            ArchivedMessage::ConfirmChange(reply_to) => {
                cx.send_to_core(from, Message::ChangeConfirmed(to_native(reply_to)));
            }
            ArchivedMessage::ChangeConfirmed(reply_to) => {
                if coordinator.confirm(to_native(reply_to), from) {
                    send_done(to_native(reply_to), true, cx);
                }
            }
            ArchivedMessage::AddTasks { unit, count, reply_to } => {
                let (unit, count) = (UnitId(unit.to_native()), count.to_native());
                if units.add_tasks(unit, count, config.settings.task_time, now, events) {
                    send_done(to_native(reply_to), true, cx);
                } else {
                    let refusal = Refusal::Conflict("the unit is dead, or its queue of tasks is full".into());
                    send_refusal(to_native(reply_to), refusal, cx);
                }
            }
            ArchivedMessage::Refused { reply_to, refusal } => {
                api.refused(to_native(&reply_to.recipient), to_native(refusal), cx);
            }
            ArchivedMessage::Done { reply_to, is_done } => {
                api.done(to_native(&reply_to.recipient), *is_done, cx);
            }
            ArchivedMessage::MoveTasks { moves, reply_to } => {
                let moves = moves.iter().map(to_native::<TaskMove>);
                transfers.offer(moves, to_native(reply_to), units, network, events, cx);
            }
            ArchivedMessage::OfferTasks(offers) => {
                let answers = offers.iter().map(|offer| {
                    let task = Task { left: Duration::from_nanos(offer.left.to_native()) };
                    let accept = |tasks: &mut TaskQueues, local| tasks.accept(local, task, now);
                    let is_accepted = units.change_tasks(UnitId(offer.to.to_native()), events, accept);
                    (offer.id.to_native(), is_accepted.unwrap_or(false))
                });
                cx.send_to_core(from, Message::AnswerOffers(answers.collect()));
            }
            ArchivedMessage::AnswerOffers(answers) => {
                for answer in answers.iter() {
                    transfers.finish(TransferId(answer.0.to_native()), answer.1, units, events, cx);
                }
            }
            ArchivedMessage::Subscribe(has_listeners) => events.subscribe(from, *has_listeners),
            ArchivedMessage::LiveEvents => api.publish(blob, cx),
            ArchivedMessage::GetLoads { reply_to, wave } => {
                let reply_to: ReplyTo = to_native(reply_to);
                let wave = wave.as_ref().map(|wave| WaveId::from_bits(wave.to_native()));
                let loads = units.loads().map(|(unit, load)| (unit.0, load)).collect();
                let recording = wave.and_then(|wave| waves.running.recording(wave)).cloned();
                let Recording { steps, more: steps_more } = recording.unwrap_or_default();
                let reports = coordinator.reports(wave);
                let message = Message::Loads { reply_to, loads, reports, steps, steps_more };
                cx.send_to_core(CoreId(reply_to.core), message);
            }
            ArchivedMessage::Loads { reply_to, loads, reports, steps, steps_more } => {
                let loads = loads.iter().map(|load| (UnitId(load.0.to_native()), load.1.to_native()));
                let steps = (steps.iter().map(to_native::<Step>), steps_more.to_native());
                api.add_loads(to_native(&reply_to.recipient), loads, reports, steps, (network, config), cx);
            }
            ArchivedMessage::HasTasks(has_tasks) => coordinator.set_has_tasks(from, *has_tasks),
            ArchivedMessage::WaveReport { is_violated, is_periodic } => {
                coordinator.add_report(
                    String::from_utf8_lossy(blob).into_owned(),
                    *is_violated,
                    *is_periodic,
                );
            }
        }
    }

    /// Handles a request to change the network. Only the first core does this, so all cores apply changes in the same
    /// order. The request is answered when every core has confirmed the change, so the client's next request sees it on any core.
    fn on_change_request(&mut self, request: ChangeRequest, reply_to: ReplyTo, cx: &mut impl Cx) {
        let change = match request.resolve(&self.network) {
            Ok(change) => change,
            Err(refusal) => return send_refusal(reply_to, refusal, cx),
        };
        let message = Message::ApplyChange { change: change.clone(), at: cx.now().nanos() };
        for core in cx.shard().other_cores() {
            cx.send_to_core(core, &message);
        }
        // Apply the change on this core directly instead of through a message, because the next request must be validated
        // against the changed network.
        self.apply(&change, cx.now());
        self.events.note(|| change.json());
        if reply_to.recipient != Recipient::Nobody {
            let cores = cx.shard().all_cores().collect();
            let until = cx.now() + CONFIRMATION_TIMEOUT.max(self.config.limits.edge_timeout);
            self.coordinator.await_confirmations(Unconfirmed { request: reply_to, cores, until });
            cx.send_to_all_cores(Message::ConfirmChange(reply_to));
        }
    }

    /// Sends an error to each request whose change was not confirmed in time. The change stays in effect, and a silent core applies it when
    /// it resumes.
    pub(super) fn answer_unconfirmed(&mut self, cx: &mut impl Cx) {
        while let Some(Unconfirmed { request, cores, .. }) = self.coordinator.take_expired(cx.now()) {
            let silent: Vec<String> = cores.into_iter().map(|core| self.name_of(core)).collect();
            let message =
                format!("the change was applied, but not confirmed in time by {}", silent.join(", "));
            send_refusal(request, Refusal::Conflict(message), cx);
        }
    }

    /// Returns a core's name for messages. The process of a unit is named by the unit's port.
    fn name_of(&self, core: CoreId) -> String {
        let unit = core.0.checked_sub(1).filter(|_| self.config.is_multiprocess);
        match unit.and_then(|unit| self.network.graph.spec(UnitId(unit.into()))) {
            Some(spec) => format!("unit {}", spec.port),
            None => format!("core {}", core.0),
        }
    }
}
