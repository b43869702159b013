//! A test node that sends sequence numbers to every core of every other node, and prints its link events and message
//! counts. The numbers restart at 1 whenever a link comes up. A missing, duplicate or reordered number is printed as a
//! gap.

use machine::{Archived, Blob, ConnId, Context, CoreId, Input, LinkEvent, NodeId, Peer, Service, TimerId};
use reactor::{ClusterConfig, ClusterKey, RuntimeConfig, fatal};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

const EVERY: Duration = Duration::from_millis(5);
pub(crate) const CORES: u16 = 2;

/// The sender's PID, the number of times its link has come up, and a sequence number that restarts whenever the link comes up.
type Numbered = [u64; 3];

#[derive(Default)]
struct Sender {
    others: Vec<NodeId>,
    links: BTreeMap<NodeId, Link>,
    last: BTreeMap<(NodeId, CoreId), Numbered>,
    received: BTreeMap<NodeId, u64>,
    ticks: u64,
}

/// Our link to another node.
#[derive(Default)]
struct Link {
    is_up: bool,
    /// The number of times that the link has come up.
    times: u64,
    /// The last sequence number sent to each remote core since the link came up.
    numbers: BTreeMap<u16, u64>,
}

impl Sender {
    fn check(&mut self, from: Peer, message: &Archived<Numbered>, blob: Option<&Blob>) {
        let Peer::Node(node, core) = from else { return };
        let message = [message[0].to_native(), message[1].to_native(), message[2].to_native()];
        let [process, times, number] = message;
        let last = self.last.insert((node, core), message);
        let follows = match last {
            Some([before, of, last]) if (before, of) == (process, times) => number == last + 1,
            Some([before, of, _]) if before == process => times > of && number == 1,
            Some(_) | None => number == 1,
        };
        let is_whole = match blob {
            Some(blob) => number.is_multiple_of(3) && blob[..] == vec![number as u8; 3000],
            None => !number.is_multiple_of(3),
        };
        if !follows || !is_whole {
            println!("GAP of node {} core {}: {message:?} after {last:?}", node.0, core.0);
        }
        *self.received.entry(node).or_default() += 1;
    }
}

impl Service for Sender {
    type Config = Vec<NodeId>;
    type Message = Numbered;

    fn start(others: &Vec<NodeId>, _: &mut impl Context<Message = Numbered>) -> Self {
        Self { others: others.clone(), ..Self::default() }
    }

    fn on_ready(&mut self, cx: &mut impl Context<Message = Numbered>) {
        cx.set_timer(TimerId(0), EVERY);
    }

    fn on_timer(&mut self, timer: TimerId, cx: &mut impl Context<Message = Numbered>) {
        let process = u64::from(std::process::id());
        for node in self.others.clone() {
            let link = self.links.entry(node).or_default();
            for core in 0..CORES {
                let number = link.numbers.entry(core).or_default();
                *number += u64::from(link.is_up);
                // Send even while the link is down. Those messages must be dropped.
                let blob = number.is_multiple_of(3).then(|| Blob::from(vec![*number as u8; 3000]));
                cx.send_with_blob(Peer::Node(node, CoreId(core)), [process, link.times, *number], blob);
            }
        }
        self.ticks += 1;
        if self.ticks.is_multiple_of(40) {
            for (node, count) in &self.received {
                println!("RECEIVED {} {} {count}", node.0, cx.core().0);
            }
        }
        cx.set_timer(timer, EVERY);
    }

    fn on_link(&mut self, node: NodeId, event: LinkEvent, cx: &mut impl Context<Message = Numbered>) {
        let link = self.links.entry(node).or_default();
        match event {
            LinkEvent::Up { .. } => {
                println!("UP {} {}", node.0, cx.core().0);
                link.times += 1;
                link.numbers.clear();
                assert!(!std::mem::replace(&mut link.is_up, true), "`Up` and `Down` must alternate");
            }
            LinkEvent::Down(reason) => {
                println!("DOWN {} {} {reason:?}", node.0, cx.core().0);
                assert!(std::mem::replace(&mut link.is_up, false), "`Up` and `Down` must alternate");
            }
        }
    }

    fn on_message(
        &mut self,
        from: Peer,
        message: &Archived<Numbered>,
        _: &mut impl Context<Message = Numbered>,
    ) {
        self.check(from, message, None);
    }

    fn on_message_with_blob(
        &mut self,
        from: Peer,
        message: &Archived<Numbered>,
        blob: Blob,
        _: &mut impl Context<Message = Numbered>,
    ) {
        self.check(from, message, Some(&blob));
    }

    fn on_bytes(&mut self, _: ConnId, _: &mut Input<'_>, _: &mut impl Context<Message = Numbered>) {}
}

/// How long a restarted node keeps trying to bind its address, which its killed predecessor may still occupy.
const RESTART_MAX: Duration = Duration::from_secs(30);

/// Runs one node. The arguments are `NUMBER LINK_MAX KEY_FILE|- ADDRESS...`.
pub(crate) fn run(words: &[String]) -> ! {
    let own: u16 = words[0].parse().expect("invalid node number");
    let at: Vec<SocketAddr> = words[3..].iter().map(|at| at.parse().expect("invalid address")).collect();
    let nodes = (0..at.len() as u16).filter(|node| *node != own);
    let nodes: Vec<_> = nodes.map(|node| (NodeId(node), at[usize::from(node)])).collect();
    let key = (words[2] != "-").then(|| {
        let bytes = std::fs::read(&words[2]).expect("cannot read the key file");
        ClusterKey::new(&bytes).expect("the key is too short")
    });
    let own_address = at[usize::from(own)];
    let mut config = RuntimeConfig::new("sender", nodes.iter().map(|(node, _)| *node).collect());
    config.node = NodeId(own);
    config.cores = reactor::allowed_cores()[..usize::from(CORES)].to_vec();
    // List an unused address for every node before its real one, so that each dial has to try several addresses.
    let unused = nodes.iter().map(|(node, at)| (*node, SocketAddr::from(([127, 78, 0, 1], at.port()))));
    let nodes = unused.chain(nodes.iter().copied()).collect();
    config.cluster = Some(ClusterConfig { at: own_address, version: 1, nodes, key });
    config.limits.link_max = words[1].parse().expect("invalid LINK_MAX");
    // A busy kernel can be slow to release a killed process's port.
    let until = Instant::now() + RESTART_MAX;
    while let Err(error) = config.listen.reserve(own_address) {
        assert!(Instant::now() < until, "{error}");
    }
    // Stall warnings are irrelevant to these tests.
    config.stall_threshold = Duration::from_secs(3600);
    match reactor::run::<Sender>(config) {
        Ok(_) => std::process::exit(0),
        Err(error) => fatal::exit(error),
    }
}
