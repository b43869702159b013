//! Tests that no event is lost while a child or its node is paused.

use machine::{
    ChildEvent, ChildId, Command, ConnId, Context, CoreId, DisconnectReason, Input, NodeId, PipeKind,
    Service, Signal, TimerId,
};
use sim::{ChildScript, Faults, Setup, Simulation, for_seeds};
use std::time::Duration;

/// Starts one child and records its output.
#[derive(Default)]
struct Parent {
    received: Vec<u8>,
    exited: Option<i32>,
    ended: Vec<DisconnectReason>,
}

impl Service for Parent {
    type Config = ();
    type Message = ();

    fn start((): &(), cx: &mut impl Context<Message = ()>) -> Self {
        let pipes = vec![PipeKind::Input, PipeKind::Output];
        cx.spawn(Command { program: "says".into(), pipes, ..Command::default() });
        Self::default()
    }

    fn on_bytes(&mut self, _: ConnId, input: &mut Input<'_>, _: &mut impl Context<Message = ()>) {
        self.received.extend_from_slice(input.bytes());
        input.consume(input.bytes().len());
    }

    fn on_close(&mut self, _: ConnId, why: DisconnectReason, _: &mut impl Context<Message = ()>) {
        self.ended.push(why);
    }

    fn on_child(&mut self, _: ChildId, what: ChildEvent, _: &mut impl Context<Message = ()>) {
        if let ChildEvent::Exited(status) = what {
            self.exited = Some(status);
        }
    }
}

const NODE: NodeId = NodeId(0);

#[test]
fn output_survives_a_child_that_exits_before_its_start_is_reported() {
    for_seeds(50, |seed| {
        let mut simulation: Simulation<Parent> =
            Simulation::new(seed, Setup::new(()).faults(Faults { reset: 500, ..Faults::rough() }));
        simulation.children(|_, _| ChildScript::Exits {
            says: vec![7; 300],
            after: Duration::from_millis(1),
            status: 3,
        });
        simulation.run_for(Duration::from_micros(50));
        simulation.pause(NODE, Duration::from_secs(5));
        simulation.run_for(Duration::from_secs(10));
        let parent = simulation.shard(NODE, CoreId(0));
        assert_eq!((parent.received.len(), parent.exited), (300, Some(3)));
        let ended = &parent.ended;
        assert!(ended.contains(&DisconnectReason::Closed) && ended.len() == 2, "{ended:?}");
    });
}

/// Sends the configured signals to a child as soon as the child has started, and SIGCONT five seconds later.
struct Signaller {
    child: ChildId,
    signals: Vec<Signal>,
    end: Option<ChildEvent>,
}

impl Service for Signaller {
    type Config = Vec<Signal>;
    type Message = ();

    fn start(signals: &Vec<Signal>, cx: &mut impl Context<Message = ()>) -> Self {
        cx.set_timer(TimerId(0), Duration::from_secs(5));
        let child = cx.spawn(Command { program: "sleep".into(), ..Command::default() });
        Self { child, signals: signals.clone(), end: None }
    }

    fn on_bytes(&mut self, _: ConnId, _: &mut Input<'_>, _: &mut impl Context<Message = ()>) {}

    fn on_timer(&mut self, _: TimerId, cx: &mut impl Context<Message = ()>) {
        assert_eq!(self.end, None, "the child has ended while it was stopped");
        cx.signal(self.child, Signal::Continue);
    }

    fn on_child(&mut self, child: ChildId, event: ChildEvent, cx: &mut impl Context<Message = ()>) {
        match event {
            ChildEvent::Started { .. } => self.signals.iter().for_each(|signal| cx.signal(child, *signal)),
            end => self.end = Some(end),
        }
    }
}

#[test]
fn stopped_child_gets_its_timer_and_signals_when_it_continues() {
    let check = |signals: &[Signal], expected| {
        let mut simulation: Simulation<Signaller> = Simulation::new(1, Setup::new(signals.to_vec()));
        simulation.children(|_, _| ChildScript::Exits {
            says: Vec::new(),
            after: Duration::from_secs(1),
            status: 3,
        });
        simulation.run_for(Duration::from_secs(10));
        assert_eq!(simulation.shard(NODE, CoreId(0)).end, Some(expected));
    };
    check(&[Signal::Stop], ChildEvent::Exited(3));
    check(&[Signal::Stop, Signal::Terminate], ChildEvent::Killed(15));
}
