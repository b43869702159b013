//! Simulated tests of whole systems: named nodes that run ordinary `async` programs, and a test that uses and breaks them. The
//! [guide](crate::guide::testing) shows how to find bugs with them.
//!
//! ```test_harness
//! use ringwise::net::TcpListener;
//! use ringwise::world::World;
//!
//! async fn greeter() -> std::io::Result<()> {
//!     let listener = TcpListener::bind("0.0.0.0:7000").await?;
//!     loop {
//!         listener.accept().await?.0.write_all(b"hello\n").await?;
//!     }
//! }
//!
//! #[ringwise::simulation(seeds = 20)]
//! async fn greeter_returns_after_a_power_cut(world: World) -> std::io::Result<()> {
//!     let node = world.node("greeter", greeter);
//!     node.power_cut().await;
//!     node.restart().await;
//!     let mut stream = world.connect("greeter:7000").await;
//!     assert_eq!(stream.next_line(100).await?.unwrap(), b"hello");
//!     Ok(())
//! }
//! ```

mod driver;
mod history;
mod linearizability;
mod node;
mod state;

pub use history::{Call, History};
pub use node::Node;

use crate::app::App;
use crate::executor::BoxFuture;
use crate::net::TcpStream;
use crate::time::{Duration, Instant, sleep, timeout};
use sim::{Counts, Runs};
use state::{NodeState, State};
use std::fmt;
use std::net::IpAddr;
use std::ops::RangeInclusive;
use std::process::{ExitCode, Termination};
use std::rc::Rc;
use std::sync::Arc;

/// [`World::connect`] gives each attempt this long, because a node without power sends no refusal.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(1);
const RETRY_DELAY: Duration = Duration::from_millis(10);
/// Far longer than any random fault keeps a node down.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(600);

/// The nodes and the network of a simulated test. Clones refer to the same world.
///
/// The test runs on a node of its own, named `test`, with one core. Random faults affect its connections, but never stop it.
#[derive(Clone)]
pub struct World(Rc<State>);

/// Returns the settings of `#[ringwise::simulation]`: the seeds `0..count`, with all checks.
#[must_use]
pub fn seeds(count: u64) -> Runs {
    let runs = sim::seeds(count).timeout(crate::macro_support::SIMULATION_TIMEOUT);
    runs.vary_order(true).check_determinism(true)
}

/// Runs a test once for each seed, on the calling thread. Call it directly if the test has parameters or collects results.
///
/// The runs share the thread's `thread_local!` values, including the generator of `rand::rng()`, which then does not follow the seed.
///
/// # Panics
/// Panics if the test fails, returns an error or does not end. A report with the seed is printed first.
pub fn run<T: Termination>(runs: Runs, test: impl AsyncFn(World) -> T + 'static) {
    sim::host::link::<T>();
    let test = Rc::new(test);
    driver::run_here(runs, &|state| {
        let test = test.clone();
        Box::pin(async move { succeeds(test(World(state)).await) })
    });
}

/// Like [`run`], but each run has a new thread, and one seed runs on each CPU. `#[ringwise::simulation]` calls this function.
///
/// # Panics
/// Panics if the test fails, returns an error or does not end. A report with the lowest failing seed is printed first.
pub fn run_in_parallel<T: Termination>(runs: Runs, test: impl AsyncFn(World) -> T + Send + Sync + 'static) {
    sim::host::link::<T>();
    let test = Arc::new(test);
    driver::run_on_threads(runs, &|state| {
        let test = test.clone();
        Box::pin(async move { succeeds(test(World(state)).await) })
    });
}

impl World {
    /// Adds a node with an empty disk, and starts `main` on it as `#[ringwise::main]` would. Each restart calls `main` again. Other
    /// nodes reach it by its name, as in `broker:7000`.
    ///
    /// The node starts when the test next waits. When `main` returns, its process exits. If `main` returns an error, the test fails,
    /// unless the node [may fail](Node::allow_errors).
    ///
    /// # Panics
    /// Panics if the name is taken.
    #[track_caller]
    pub fn node<T: Termination>(&self, name: &str, main: impl AsyncFn() -> T + 'static) -> Node {
        let main = Rc::new(main);
        let main = Box::new(move || -> BoxFuture<bool> {
            let main = main.clone();
            Box::pin(async move { succeeds(main().await) })
        });
        Node::start(self.0.clone(), NodeState::new(name, Some(main)), None)
    }

    /// Like [`node`](Self::node), but the node serves an app, as `Runtime::serve` would. SIGTERM shuts it down gracefully.
    ///
    /// # Panics
    /// Panics if the name is taken.
    #[track_caller]
    pub fn app(&self, name: &str, app: App) -> Node {
        Node::start(self.0.clone(), NodeState::new(name, None), Some(driver::with_first_task(app)))
    }

    /// Connects to a node, and tries again until it accepts. Use it after a start or a restart, which takes a while.
    ///
    /// # Panics
    /// Panics if no attempt has succeeded within ten minutes of virtual time.
    pub async fn connect(&self, address: &str) -> TcpStream {
        let deadline = Instant::now() + CONNECT_TIMEOUT;
        loop {
            match timeout(ATTEMPT_TIMEOUT, TcpStream::connect(address)).await.map_err(Into::into).flatten() {
                Ok(stream) => return stream,
                Err(error) => assert!(Instant::now() < deadline, "cannot connect to {address}: {error}"),
            }
            sleep(RETRY_DELAY).await;
        }
    }

    /// Cuts the network between the nodes of these names, in both directions. One of them may be `test`. New connections time out, and
    /// open ones deliver nothing until the network [heals](Self::heal).
    ///
    /// # Panics
    /// Panics if there is no such node.
    pub async fn partition(&self, one: &str, other: &str) {
        let [one, other] = [one, other].map(|name| self.0.id_of(name));
        self.0.act(move |sim| sim.cut_link(one, other, true)).await;
    }

    /// Like [`partition`](Self::partition), but only the packets from `from` to `to` are held back.
    ///
    /// # Panics
    /// Panics if there is no such node.
    pub async fn partition_one_way(&self, from: &str, to: &str) {
        let [from, to] = [from, to].map(|name| self.0.id_of(name));
        self.0.act(move |sim| sim.cut_link(from, to, false)).await;
    }

    /// Ends a [partition](Self::partition).
    ///
    /// # Panics
    /// Panics if there is no such node.
    pub async fn heal(&self, one: &str, other: &str) {
        let [one, other] = [one, other].map(|name| self.0.id_of(name));
        self.0.act(move |sim| sim.heal_link(one, other)).await;
    }

    /// Ends the random faults, heals all partitions, frees full disks, and starts the nodes that are down. Call it before you check that
    /// the system has recovered. A node that [may fail](Node::allow_errors) can still exit for an earlier fault, so restart it afterwards.
    /// The varied delays and cuts of packets end too.
    pub async fn stop_faults(&self) {
        self.0.act(|sim| sim.stop_faults()).await;
    }

    /// Sets the addresses to which a host name resolves, such as those of some [nodes](Node::ip_address).
    pub async fn set_addresses(&self, host: &str, addresses: Vec<IpAddr>) {
        let host = host.to_owned();
        self.0.act(move |sim| sim.set_addresses(&host, addresses)).await;
    }

    /// Sets whether attempts to connect to this address get no answer, as behind a firewall. Open connections are not affected.
    pub async fn set_unresponsive(&self, address: IpAddr, is_unresponsive: bool) {
        self.0.act(move |sim| sim.set_unresponsive(address, is_unresponsive)).await;
    }

    /// Sets how many of 1,000 datagrams are lost, and how many arrive twice.
    pub async fn set_datagram_faults(&self, lost: u64, duplicated: u64) {
        self.0.act(move |sim| sim.set_datagram_faults(lost, duplicated)).await;
    }

    /// Sets the capacity of every node's disk, in bytes.
    pub async fn set_disk_size(&self, bytes: u64) {
        self.0.act(move |sim| sim.set_disk_size(bytes)).await;
    }

    /// Sets the range from which the duration of each blocking closure is drawn. The default is 10 µs to 20 ms.
    ///
    /// # Panics
    /// Panics if the range is empty.
    pub async fn set_blocking_duration(&self, range: RangeInclusive<Duration>) {
        self.0.act(|sim| sim.set_work_duration(range)).await;
    }

    /// Returns the counts of events and faults so far, under names such as `power cut` and `fault: reset`.
    pub async fn counts(&self) -> Counts {
        self.0.act(|sim| sim.counts().clone()).await
    }

    /// Returns the seed of this run.
    #[must_use]
    pub fn seed(&self) -> u64 {
        self.0.seed
    }
}

impl fmt::Debug for World {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("World").field("seed", &self.0.seed).finish_non_exhaustive()
    }
}

/// Judges the output of a `main` or a test. As for a program, an error is printed.
fn succeeds(output: impl Termination) -> bool {
    output.report() == ExitCode::SUCCESS
}
