//! The waves in which one core's units take part, and the waves that those units have started.

use crate::api::live_events::LiveEvents;
use crate::message::{COORDINATOR, Cx, Message, Recipient, ReplyTo, broadcast};
use crate::topology::{NetworkState, UnitId};
use crate::wave::finn::FINN_UNITS_MAX;
use crate::wave::message::ArchivedMessageBatch;
use crate::wave::running::{CoreState, RunningWaves};
use crate::wave::spanning_tree;
use crate::wave::started::{NextStep, StartedWaves};
use crate::wave::{Algorithm, Decision, Purpose, WaveId, WaveInfo, WaveLimits};
use machine::{Blob, CoreId, Metrics, Peer};

#[derive(Debug)]
pub(super) struct LocalWaves {
    pub(super) running: RunningWaves,
    pub(super) started: StartedWaves,
    received: u64,
}

impl LocalWaves {
    pub(super) fn new(limits: WaveLimits, cores: u16) -> Self {
        let (running, started) = (RunningWaves::new(limits, cores), StartedWaves::new(limits, cores));
        Self { running, started, received: 0 }
    }

    /// Starts a wave at a local unit. Returns `None` if it cannot be started.
    pub(super) fn start(
        &mut self,
        (algorithm, purpose): (Algorithm, Purpose),
        unit: UnitId,
        reply_to: ReplyTo,
        network: &NetworkState,
        core: CoreState<'_>,
    ) -> Option<WaveId> {
        network.partition.local(unit)?;
        let units = network.partition.component_size(unit).units as usize;
        if algorithm != Algorithm::Echo && units > FINN_UNITS_MAX {
            return None;
        }
        let wave = self.started.next_id(unit);
        let info = WaveInfo { algorithm, purpose, started_at: core.now };
        if !self.running.start(wave, info, unit, core) {
            return None;
        }
        self.started.add(wave, info, reply_to, network);
        Some(wave)
    }

    /// Handles a batch of messages for local units.
    pub(super) fn receive(&mut self, batch: &ArchivedMessageBatch, core: CoreState<'_>) {
        self.received += batch.messages.len() as u64;
        for (message, words) in batch.iter() {
            self.running.receive(&message, words, core);
        }
    }

    /// Handles the result of an echo that a local unit has started.
    pub(super) fn echo_decided(
        &mut self,
        wave: WaveId,
        decision: &Decision,
        events: &mut LiveEvents,
        cx: &mut impl Cx,
    ) {
        // Use the network as it was when the wave started, because the current network may be a replacement with different units.
        let Some((network, missing)) = self.started.missing(wave, decision) else { return };
        if self.running.info(wave).is_some_and(|info| info.purpose == Purpose::Status) {
            let tree = spanning_tree::json(network, wave.initiator, &decision.readings);
            self.send_tree(wave, spanning_tree::with_missing(tree, &missing, network), cx);
        }
        let next = self.started.echo_decided(wave, decision.units, missing, cx.now());
        proceed(wave, next, events, cx);
    }

    /// Sends the spanning tree to the requester that is waiting for it. If no requester is waiting, sends the tree to all
    /// WebSockets on the main port.
    fn send_tree(&self, wave: WaveId, tree: String, cx: &mut impl Cx) {
        let reply_to = self.started.reply_to(wave).unwrap_or(ReplyTo::NOBODY);
        if let Recipient::ResultRequest(_) | Recipient::Asker(_) = reply_to.recipient {
            let to = Peer::Core(CoreId(reply_to.core));
            return cx.send_with_blob(to, Message::SpanningTree(reply_to), Blob::from(tree.into_bytes()));
        }
        broadcast(format!("{{\"route\":\"echo_back\",\"payload\":{tree}}}"), cx);
    }

    /// Sends an error to each requester whose wave will never produce a result. The error is the same as for a wave that could not be
    /// started.
    pub(super) fn answer_undecided(&mut self, cx: &mut impl Cx) {
        for reply_to in self.started.take_unanswered() {
            if let Recipient::ResultRequest(_) | Recipient::Asker(_) = reply_to.recipient {
                cx.send_to_core(CoreId(reply_to.core), Message::WaveStarted { reply_to, wave: None });
            }
        }
    }

    pub(super) fn metrics(&self, into: &mut Metrics) {
        into.gauge("waves_under_way", "waves in progress", self.running.len() as i64);
        into.counter("waves_letters_total", "messages received by units on this core", self.received);
        let help = "messages dropped because of a dead unit, a cut link or a finished wave";
        into.counter("waves_dropped_total", help, self.running.dropped());
    }
}

/// Executes the next step for a wave that was started on this core.
pub(super) fn proceed(wave: WaveId, next: NextStep, events: &mut LiveEvents, cx: &mut impl Cx) {
    match next {
        NextStep::Wait => {}
        NextStep::Count { is_over } => {
            cx.send_to_all_cores(Message::CountWave { wave: wave.to_bits(), is_over });
        }
        NextStep::Report { json, is_violated, is_periodic } => {
            events.note(|| format!("{{\"what\":\"report\",\"report\":{json}}}"));
            let blob = Blob::from(json.into_bytes());
            cx.send_with_blob(
                Peer::Core(COORDINATOR),
                Message::WaveReport { is_violated, is_periodic },
                blob,
            );
        }
    }
}
