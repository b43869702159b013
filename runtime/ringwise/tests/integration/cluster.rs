//! Replicated sets and calls between nodes, in the simulator. The example `cluster` has the tests with random faults.

use ringwise::cluster::{Cluster, Config, Error, MESSAGE_BYTES_MAX, Replicated, State};
use ringwise::world::{Node, World};
use ringwise::{Archived, sleep, spawn, timeout};
use std::assert_matches;
use std::cell::RefCell;
use std::collections::VecDeque;
use std::io::{self, ErrorKind};
use std::pin::Pin;
use std::rc::Rc;
use std::time::Duration;

const KEY: &str = "the key of these tests";
const POLL_PERIOD: Duration = Duration::from_millis(50);
const LONG: Duration = Duration::from_secs(30);

#[ringwise::message(owned)]
#[derive(Default, PartialEq)]
struct Counter(u64);

#[ringwise::message(owned)]
enum Command {
    Add(u64),
    /// Adds one, and replies with this many bytes.
    AddWithPadding(u32),
    Ignore(Vec<u8>),
    Panic,
}

impl State for Counter {
    type Write = Command;
    type Read = ();
    type Reply = (u64, Vec<u8>);

    fn write(&mut self, command: Command) -> Self::Reply {
        let (added, padding) = match command {
            Command::Add(added) => (added, 0),
            Command::AddWithPadding(bytes) => (1, bytes as usize),
            Command::Ignore(_) => (0, 0),
            Command::Panic => panic!("this command panics"),
        };
        self.0 += added;
        (self.0, vec![0; padding])
    }

    fn read(&self, (): ()) -> Self::Reply {
        (self.0, Vec::new())
    }
}

type Counters = Replicated<Counter>;
type Job = Box<dyn FnOnce(Cluster, Counters) -> Pin<Box<dyn Future<Output = ()>>>>;

/// A node that runs the test's closures.
struct Member {
    node: Node,
    config: Rc<RefCell<Config>>,
    jobs: Rc<RefCell<VecDeque<Job>>>,
    error: Rc<RefCell<Option<String>>>,
}

fn config(number: u16, nodes: u16) -> Config {
    Config::new("data").nodes(number, (0..nodes).map(|node| format!("node{node}:7000")), KEY).log_bytes(4096)
}

fn start_cluster<const N: usize>(world: &World, partitions: usize) -> [Member; N] {
    std::array::from_fn(|number| {
        Member::start(world, number as u16, config(number as u16, N as u16), partitions)
    })
}

impl Member {
    fn start(world: &World, number: u16, config: Config, partitions: usize) -> Self {
        let config = Rc::new(RefCell::new(config));
        let (jobs, error) =
            (Rc::<RefCell<VecDeque<Job>>>::default(), Rc::<RefCell<Option<String>>>::default());
        let shared = (config.clone(), jobs.clone(), error.clone());
        let main = async move || {
            let (config, jobs, error) = &shared;
            let serve = async {
                let config = config.borrow().clone();
                let cluster = Cluster::join(config).await?;
                let counters = cluster.replicated("counters", partitions).await?;
                loop {
                    jobs.take()
                        .into_iter()
                        .for_each(|job| drop(spawn(job(cluster.clone(), counters.clone()))));
                    sleep(POLL_PERIOD).await;
                }
            };
            let ended: io::Result<()> = serve.await;
            error.replace(ended.err().map(|error| error.to_string()));
        };
        Self { node: world.node(&format!("node{number}"), main), config, jobs, error }
    }

    async fn run<R: 'static>(&self, job: impl AsyncFnOnce(Cluster, Counters) -> R + 'static) -> R {
        let result = Rc::new(RefCell::new(None));
        let slot = result.clone();
        let job: Job = Box::new(|cluster, counters| {
            Box::pin(async move { drop(slot.replace(Some(job(cluster, counters).await))) })
        });
        self.jobs.borrow_mut().push_back(job);
        take(&result).await
    }

    /// Adds to the keys `0..keys` concurrently, and returns their new values.
    async fn add(&self, keys: u32, added: u64) -> Result<Vec<u64>, Error> {
        let add = async move |_, counters: Counters| {
            let writes =
                Vec::from_iter((0..keys).map(|key| counters.write(key.to_le_bytes(), Command::Add(added))));
            let mut values = Vec::new();
            for write in writes {
                values.push(write.await?.0);
            }
            Ok(values)
        };
        self.run(add).await
    }

    async fn settle(&self) {
        self.run(async |cluster, _| cluster.settled().await.unwrap()).await;
    }

    async fn led(&self) -> usize {
        self.run(async |_, counters| counters.led_partitions().await.unwrap().len()).await
    }

    async fn assert_start_fails(&self, expected: &str) {
        self.node.restart().await;
        let error = take(&self.error).await;
        assert!(error.contains(expected), "{error}");
    }
}

async fn take<R>(slot: &RefCell<Option<R>>) -> R {
    loop {
        if let Some(value) = slot.take() {
            return value;
        }
        sleep(POLL_PERIOD).await;
    }
}

#[ringwise::simulation(seeds = 2, cores = 2, fail_on_panics = false)]
async fn errors_of_procedures_say_whether_the_call_may_have_run(world: World) {
    let [first, second] = start_cluster(&world, 1);
    let serve = async |cluster: Cluster, _| {
        let own = cluster.node();
        let wait = async move |seconds: &Archived<u64>| {
            assert!(*seconds != 13, "this call panics");
            sleep(Duration::from_secs(seconds.to_native())).await;
            own
        };
        cluster.procedure::<u64, u16>("wait", wait).await.unwrap()
    };
    let wait = first.run(serve).await;
    let call = async |node, seconds| {
        let wait = wait.clone();
        first.run(async move |_, _| wait.call(node, &seconds).await).await
    };
    assert_eq!(call(1, 0).await, Err(Error::Unavailable), "the other node does not serve it yet");
    second.run(serve).await;
    assert_eq!([call(0, 0).await, call(1, 3).await], [Ok(0), Ok(1)]);
    assert_eq!([call(1, 13).await, call(1, 60).await], [Err(Error::Failed), Err(Error::Unknown)]);

    let handle = wait.with_timeout(LONG);
    let flood = async move |_, _| {
        let calls =
            (0..5000).map(|_| handle.clone()).map(|wait| spawn(async move { wait.call(1, &1).await }));
        for call in Vec::from_iter(calls) {
            assert_eq!(call.await.unwrap(), Ok(1), "a call waits for room on its link");
        }
    };
    first.run(flood).await;

    world.partition("node0", "node1").await;
    assert_eq!(call(1, 0).await, Err(Error::Unknown));
    // Each core notices the failure of its own link.
    sleep(LONG).await;
    assert_eq!(call(1, 0).await, Err(Error::Unavailable));
    world.heal("node0", "node1").await;
    assert_eq!(call(1, 0).await, Ok(1));
}

#[ringwise::simulation(seeds = 1, fail_on_panics = false, check_determinism = false)]
async fn bad_commands_fail_alone_and_evicted_sessions_apply_each_write_once(world: World) {
    let member = Member::start(&world, 0, Config::new("data"), 1);
    let check = async |_, counters: Counters| {
        let write = async |command| counters.write("key", command).await.map(|(value, _)| value);
        assert_eq!(write(Command::Panic).await, Err(Error::Failed));
        assert_eq!(write(Command::Ignore(vec![0; MESSAGE_BYTES_MAX])).await, Err(Error::TooLarge));
        assert_eq!(write(Command::AddWithPadding(MESSAGE_BYTES_MAX as u32)).await, Err(Error::Failed));
        // Together, these replies exceed the bound on stored answers.
        let large = Vec::from_iter((0..7).map(|_| counters.write("key", Command::AddWithPadding(3 << 20))));
        for write in large {
            write.await.unwrap();
        }
        assert_eq!(write(Command::Add(0)).await, Ok(8));
    };
    member.run(check).await;
    member.node.restart().await;
    assert_eq!(member.run(async |_, counters| counters.read("key", ()).await.unwrap().0).await, 8);
}

#[ringwise::simulation(seeds = 1)]
async fn a_set_refuses_other_settings(world: World) {
    #[ringwise::message(owned)]
    #[derive(Default, PartialEq)]
    struct Wider(u64, u64);

    impl State for Wider {
        type Write = ();
        type Read = ();
        type Reply = ();
        fn write(&mut self, (): ()) {}
        fn read(&self, (): ()) {}
    }

    let check = async |cluster: Cluster, _| {
        let open =
            async |name, partitions| cluster.replicated::<Counter>(name, partitions).await.unwrap_err();
        assert_eq!(open("counters", 5).await.to_string(), "the set counters has 4 partitions, not 5");
        assert_eq!(open("counters", 4).await.kind(), ErrorKind::AlreadyExists);
        for (name, partitions) in [("../up", 1), ("", 1), ("new", 0), ("new", usize::MAX)] {
            assert_eq!(open(name, partitions).await.kind(), ErrorKind::InvalidInput);
        }
        assert!(
            cluster.replicated::<Wider>("counters", 4).await.unwrap_err().to_string().contains("other types")
        );
        assert!(cluster.remove_node(0).await.unwrap_err().to_string().contains("the last one"));
        assert!(cluster.remove_node(1).await.unwrap_err().to_string().contains("no node 1"));
    };
    Member::start(&world, 0, Config::new("data"), 4).run(check).await;
}

#[ringwise::simulation(seeds = 4)]
async fn a_node_refuses_a_directory_that_is_not_its_own(world: World) {
    let [first, _second, third] = start_cluster(&world, 2);
    first.settle().await;
    for (wrong, expected) in [
        (config(1, 3).listen("node0:7000"), "belongs to node 0, but this is node 1"),
        (Config::new("data"), "belongs to a cluster"),
        (config(3, 3), "no address for this node"),
        (Config::new("data").nodes(0, ["node0:7000", "node1:7000"], "short"), "at least 16 bytes"),
    ] {
        *first.config.borrow_mut() = wrong;
        first.assert_start_fails(expected).await;
    }
    *first.config.borrow_mut() = config(0, 3);
    let intact = first.node.read_file("data/node").await.unwrap();
    for (offset, expected) in [(8, "run a newer release"), (40, "is damaged")] {
        let mut changed = intact.clone();
        changed[offset] ^= 2;
        first.node.write_file("data/node", changed).await;
        first.assert_start_fails(expected).await;
    }
    first.node.write_file("data/node", intact).await;
    first.node.restart().await;

    third.run(async |cluster, _| cluster.remove_node(2).await.unwrap()).await;
    third.assert_start_fails("has been removed").await;
    third.node.wipe_disk().await;
    third.assert_start_fails("has been removed").await;
    assert_eq!(first.add(2, 1).await, Ok(vec![1, 1]));
}

#[ringwise::simulation(seeds = 2)]
async fn wiped_nodes_neither_found_a_cluster_nor_outvote_the_data(world: World) {
    let [first, second, third] = start_cluster(&world, 2);
    first.settle().await;
    first.add(4, 7).await.unwrap();
    third.node.kill().await;
    for member in [&first, &second] {
        member.node.wipe_disk().await;
        member.node.restart().await;
    }
    assert!(timeout(LONG, first.add(1, 1)).await.is_err(), "two empty nodes serve");
    third.node.restart().await;
    assert!(timeout(LONG, second.add(1, 1)).await.is_err(), "a minority of the disks serves");
    // The outcome is unknown if the timeout passes while an attempt is under way.
    assert_matches!(third.add(1, 1).await, Err(Error::Unavailable | Error::Unknown));
}

#[ringwise::simulation(seeds = 1)]
async fn mistaken_starts_with_an_empty_directory_are_refused(world: World) {
    let [first, second, third] = start_cluster(&world, 1);
    first.settle().await;
    let twin = Config::new("data").nodes(2, ["node0:7000", "node1:7000", "node3:7000"], KEY);
    Member::start(&world, 3, twin, 1).assert_start_fails("node 2 is already running at node2:7000").await;
    assert_eq!(third.add(1, 5).await, Ok(vec![5]));

    first.node.wipe_disk().await;
    *first.config.borrow_mut() = Config::new("data");
    first.node.restart().await;
    first.settle().await;
    *first.config.borrow_mut() = config(0, 3);
    first.assert_start_fails("belongs to another cluster").await;
    assert_eq!(second.add(1, 1).await, Ok(vec![6]));
}

#[ringwise::simulation(seeds = 1)]
async fn a_node_with_another_key_cannot_join(world: World) {
    let [first, _second] = start_cluster(&world, 1);
    let addresses = ["node0:7000", "node1:7000", "node2:7000"];
    let stranger =
        Member::start(&world, 2, Config::new("data").nodes(2, addresses, "quite another long key"), 1);
    assert!(timeout(LONG, stranger.settle()).await.is_err());
    assert_eq!(first.run(async |cluster, _| cluster.nodes()).await, [0, 1]);
}

/// The snapshots have many chunks, and all keys change while they are sent.
#[ringwise::simulation(seeds = 2, cores = 2)]
async fn data_moves_from_one_node_to_three_others_under_load(world: World) {
    const KEYS: u32 = 300;
    let first = Rc::new(Member::start(&world, 0, Config::new("data").log_bytes(4096), 3));
    first.add(KEYS, 1).await.unwrap();
    *first.config.borrow_mut() = config(0, 4);
    first.node.set_cores(3);
    first.node.restart().await;
    let others = [1, 2, 3].map(|number| Member::start(&world, number, config(number, 4), 3));
    let leaver = first.clone();
    let removal = spawn(async move {
        while leaver.run(async |cluster, _| cluster.nodes().len()).await < 4 {}
        leaver.run(async |cluster, _| cluster.remove_node(0).await.unwrap()).await;
    });
    let mut expected = 1;
    while !removal.is_finished() {
        expected += 1;
        assert_eq!(first.add(KEYS, 1).await, Ok(vec![expected; KEYS as usize]));
    }
    first.node.kill().await;
    for member in &others {
        member.node.power_cut().await;
    }
    for member in &others[1..] {
        member.node.restart().await;
    }
    assert_eq!(others[2].add(KEYS, 0).await, Ok(vec![expected; KEYS as usize]));
}

#[ringwise::simulation(seeds = 1, check_determinism = false)]
async fn idle_partitions_are_quiet_and_still_fail_over(world: World) {
    const PARTITIONS: usize = 120;
    let members: [_; 3] = start_cluster(&world, PARTITIONS);
    members[0].add(500, 1).await.unwrap();
    sleep(LONG).await;
    for member in &members {
        assert_eq!(member.led().await, PARTITIONS / 3);
    }
    // Six connections carry four keep-alive frames per second in each direction. Heartbeats would add at least 120 receives.
    let receives = async || world.counts().await.of("on_bytes");
    let before = receives().await;
    sleep(LONG).await;
    let per_second = (receives().await - before) / LONG.as_secs();
    assert!((1..80).contains(&per_second), "idle nodes receive {per_second} times per second");

    members[0].node.power_cut().await;
    sleep(Duration::from_secs(5)).await;
    assert_eq!(members[1].led().await + members[2].led().await, PARTITIONS);
    members[0].node.restart().await;
    sleep(LONG).await;
    assert_eq!(members[0].led().await, PARTITIONS / 3);
    assert_eq!(members[0].add(500, 1).await, Ok(vec![2; 500]));
}
