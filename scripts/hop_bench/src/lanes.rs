//! Measures the reactor's own channels with a service on two cores. One core sends requests, and the other core echoes
//! them. The reactor sends all messages from one turn of its event loop as one batch. When many messages are in flight, they are therefore
//! batched even if `Workload::batch` is 1.

use crate::message::{ArchivedMessage, Message};
use crate::workload::{Asker, Outcome, Workload};
use machine::{ConnId, Context, CoreId, Input, Peer, Service};
use std::time::Duration;

/// The cores that send and echo the requests.
const ASKER: CoreId = CoreId(0);
const ANSWERER: CoreId = CoreId(1);

struct Hopper {
    /// Present only on the requesting core, until the measurement ends.
    asker: Option<Asker>,
    outcome: Option<Outcome>,
}

impl Hopper {
    /// Sends requests until `Workload::window` of them are in flight. That number is below the limit on the messages that a service may
    /// send while it handles one event.
    fn fill(&mut self, cx: &mut impl Context<Message = Message>) {
        if let Some(asker) = &mut self.asker {
            asker.fill(|request| cx.send_to_core(ANSWERER, request));
        }
    }
}

impl Service for Hopper {
    type Config = Workload;
    type Message = Message;

    fn start(config: &Workload, cx: &mut impl Context<Message = Message>) -> Self {
        Self { asker: (cx.core() == ASKER).then(|| Asker::new(*config)), outcome: None }
    }

    fn on_ready(&mut self, cx: &mut impl Context<Message = Message>) {
        self.fill(cx);
    }

    fn on_message(&mut self, _: Peer, message: &ArchivedMessage, cx: &mut impl Context<Message = Message>) {
        if cx.core() == ANSWERER {
            match message.answer() {
                Message::Stop => cx.shutdown_complete(),
                answer @ (Message::One(_) | Message::Many(_)) => cx.send_to_core(ASKER, answer),
            }
            return;
        }
        let Some(asker) = &mut self.asker else { return };
        if asker.take(message) {
            self.fill(cx);
        } else {
            self.outcome = self.asker.take().map(Asker::end);
            cx.send_to_core(ANSWERER, Message::Stop);
            cx.shutdown_complete();
        }
    }

    fn on_bytes(&mut self, _: ConnId, _: &mut Input<'_>, _: &mut impl Context<Message = Message>) {}
}

pub(crate) fn run(workload: Workload, spin: Duration) -> Outcome {
    let mut config = reactor::RuntimeConfig::new("hopper", workload);
    config.cores = vec![workload.asker, workload.answerer];
    config.spin = spin;
    // Suppress warnings about slow steps of the event loop. In this benchmark, such delays are caused by other programs on the machine,
    // and the measured round trips already include them.
    config.warn = |_| {};
    let shards = reactor::run::<Hopper>(config).unwrap_or_else(|fatal| {
        eprintln!("hop_bench: {}", fatal.sentence);
        std::process::exit(i32::from(fatal.status));
    });
    shards.into_iter().find_map(|shard| shard.outcome).unwrap_or_else(|| {
        eprintln!("hop_bench: interrupted");
        std::process::exit(1);
    })
}
