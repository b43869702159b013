//! The configuration of a simulation: its nodes and cores, their limits, the faults to inject, the checks, and the runtime
//! guarantees that the simulator violates on purpose.
//!
//! Probabilities are in parts per thousand. A probability of 0 disables the fault. Faults are drawn from a random stream of their own.
//! Disabling a fault therefore does not change the other streams, such as the workload's, and runs stay comparable.

use core::time::Duration;

/// The configuration of a [`Simulation`](crate::Simulation).
#[derive(Clone, Debug)]
pub struct Setup<C> {
    /// The number of nodes, at least 1. Every pair of nodes is linked.
    pub nodes: u16,
    /// The number of cores on each node, at least 1.
    pub cores: u16,
    /// The configuration passed to every shard.
    pub config: C,
    /// The limits of each core, which mirror the reactor's limits.
    pub limits: Limits,
    /// The faults to inject.
    pub faults: Faults,
    /// The mistakes of a service that the simulator looks for.
    pub checks: Checks,
    /// The guarantees that the simulator violates on purpose.
    pub lies: BrokenGuarantees,
    /// How much virtual time `run_until` waits before it fails the test.
    pub patience: Duration,
    /// How long a graceful shutdown may take.
    pub shutdown_timeout: Duration,
    /// Whether each core recovers the logs of all cores of its node at startup. A core replays its own log last.
    pub all_logs: bool,
}

impl<C> Setup<C> {
    /// Creates a setup with one node, one core, no faults and no broken guarantees.
    #[must_use]
    pub fn new(config: C) -> Self {
        Self {
            nodes: 1,
            cores: 1,
            config,
            limits: Limits::default(),
            faults: Faults::none(),
            checks: Checks::default(),
            lies: BrokenGuarantees::none(),
            patience: Duration::from_secs(60),
            shutdown_timeout: Duration::from_secs(10),
            all_logs: false,
        }
    }

    /// Replaces the service configuration, which may change its type.
    pub(crate) fn with_config<D>(self, config: D) -> Setup<D> {
        let Self {
            nodes,
            cores,
            config: _,
            limits,
            faults,
            checks,
            lies,
            patience,
            shutdown_timeout,
            all_logs,
        } = self;
        Setup { nodes, cores, config, limits, faults, checks, lies, patience, shutdown_timeout, all_logs }
    }

    /// Sets the number of nodes.
    #[must_use]
    pub fn nodes(self, nodes: u16) -> Self {
        Self { nodes, ..self }
    }

    /// Sets the number of cores on each node.
    #[must_use]
    pub fn cores(self, cores: u16) -> Self {
        Self { cores, ..self }
    }

    /// Makes each core recover the logs of all cores of its node.
    #[must_use]
    pub fn all_logs(self) -> Self {
        Self { all_logs: true, ..self }
    }

    /// Sets the faults to inject.
    #[must_use]
    pub fn faults(self, faults: Faults) -> Self {
        Self { faults, ..self }
    }

    /// Sets the guarantees to violate.
    #[must_use]
    pub fn lies(self, lies: BrokenGuarantees) -> Self {
        Self { lies, ..self }
    }
}

/// The limits of each core. The defaults are the same as the reactor's.
#[derive(Clone, Copy, Debug)]
pub struct Limits {
    /// The maximum queued output of a connection, in bytes. Exceeding it ends the connection with `BufferLimit`.
    pub output_max: usize,
    /// The high watermark for a connection's queued output, in bytes. At or above this level, `writable_bytes` returns 0.
    pub output_high: usize,
    /// The low watermark for queued output, in bytes. If the output has reached the high watermark, `on_writable` is
    /// called when the output falls below this level.
    pub output_low: usize,
    /// The maximum unconsumed input of a connection, in bytes. Exceeding it ends the connection with `BufferLimit`. The
    /// limit does not apply while the service is waiting for the rest of a large value.
    pub input_max: usize,
    /// The maximum number of connections per core. A client is refused when all listening cores are at the limit.
    pub connections_max: usize,
    /// A core stops reading from sockets when its queue to any core reaches this many bytes.
    pub lane_high: usize,
    /// Reading resumes when all of the core's queues to other cores are below this many bytes.
    pub lane_low: usize,
    /// The maximum number of bytes queued for another node. Exceeding it closes the link to that node.
    pub link_max: usize,
    /// The capacity of a node's disk in bytes. See [`Simulation::set_disk_size`](crate::Simulation::set_disk_size).
    pub disk_max: u64,
    /// After the service has closed a connection, its remaining output is still sent. That output is dropped if the peer accepts no bytes
    /// for this long.
    pub flush: Duration,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            output_max: 64 << 20,
            output_high: 256 << 10,
            output_low: 64 << 10,
            input_max: 64 << 20,
            connections_max: 65_536,
            lane_high: 4 << 20,
            lane_low: 1 << 20,
            link_max: 64 << 20,
            disk_max: 64 << 30,
            flush: Duration::from_secs(60),
        }
    }
}

/// The faults to inject. Each integer is a probability in parts per thousand, and each `_max` field limits a duration.
#[derive(Clone, Debug)]
pub struct Faults {
    /// The minimum and maximum one-way delay of a packet between hosts.
    pub delay: (Duration, Duration),
    /// The probability that a packet, a read or a task's bulk write carries only some of the available bytes. The others follow later.
    pub cut: u64,
    /// The probability that a packet, and all packets after it, are delayed by up to `stall_max`.
    pub stall: u64,
    /// The longest delay of a stalled packet.
    pub stall_max: Duration,
    /// The probability, per packet, that the connection is reset.
    pub reset: u64,
    /// The probability that a dial (an outgoing connection attempt) fails as refused or unreachable.
    pub refuse: u64,
    /// The probability that a dial gets no answer and times out. It is also the default for the
    /// [loss and duplication](crate::Simulation::set_datagram_faults) of datagrams.
    pub lose_dial: u64,
    /// The probability that bytes which have already arrived are still delivered after the service has paused their connection.
    pub slack: u64,
    /// When a service waits for a long value with `Input::require`, the runtime delivers that value in a buffer of its own. This is the
    /// probability that a short value is delivered in that way too.
    pub hold: u64,
    /// The probability that a core is descheduled after a turn, for up to `slow_turn_max`.
    pub slow_turn: u64,
    /// The longest time for which a core is descheduled.
    pub slow_turn_max: Duration,
    /// The probability that the simulator reports an event to the service as slow, with a duration of up to `slow_event_max`. The event
    /// is not actually delayed.
    pub slow_event: u64,
    /// The longest duration reported for a slow event.
    pub slow_event_max: Duration,
    /// The probability that a batch of messages between cores is delayed by up to `slow_lane_max`.
    pub slow_lane: u64,
    /// The longest delay of a batch between cores.
    pub slow_lane_max: Duration,
    /// The probability that a commit (one write of a core's log to the disk) is delayed by up to `slow_disk_max`.
    pub slow_disk: u64,
    /// The longest delay of a commit.
    pub slow_disk_max: Duration,
    /// The probability, per commit, that the disk becomes full for up to `full_max`.
    pub full: u64,
    /// The longest time for which the disk stays full.
    pub full_max: Duration,
    /// The probability, per commit, that the disk fails. It then stays failed until the node restarts.
    pub disk_fails: u64,
    /// The probability that a child process fails to start.
    pub child_fails: u64,
    /// The longest interval between two node faults. A node fault affects a whole node or link. Zero disables node
    /// faults.
    pub blow_every: Duration,
    /// The longest time until a node or link recovers from a node fault.
    pub heal_max: Duration,
    /// Whether node faults can cut a link, in one direction or both.
    pub cut_links: bool,
    /// Whether node faults can cut a node's power. The node restarts later.
    pub cut_power: bool,
    /// Whether node faults can kill a node's process. The node restarts later.
    pub kill: bool,
    /// Whether node faults can move a node's wall clock, by up to an hour in either direction.
    pub wall_jumps: bool,
    /// Whether node faults can pause a node for up to `heal_max`, as SIGSTOP does. The node's disk and network keep working.
    pub pauses: bool,
    /// Whether node faults can make a link go down and up several times.
    pub flaps: bool,
    /// Whether each seed draws its own subset and strength of these faults. A rate may then be three times as high, and a duration much
    /// shorter. This field and the following ones take effect only with [`Runs::vary_order`](crate::Runs::vary_order), which
    /// `#[ringwise::simulation]` sets.
    pub varies: bool,
    /// Whether the faults also include [`disk_fails`](Self::disk_fails) at a rate of 10, [`pauses`](Self::pauses), [`flaps`](Self::flaps),
    /// [`disk_hangs`](Self::disk_hangs) and [`clocks_drift`](Self::clocks_drift). Turn it off to choose among those.
    pub all_kinds: bool,
    /// The probability that a blocking closure takes up to `slow_work_max` longer.
    pub slow_work: u64,
    /// The longest delay of a blocking closure.
    pub slow_work_max: Duration,
    /// The probability that a call of `ringwise::fault_point` returns true. Each point is active in half of the seeds.
    pub points: u64,
    /// Whether node faults can make a disk complete no request for up to `heal_max`.
    pub disk_hangs: bool,
    /// Whether the monotonic clock of each node runs up to 0.05% fast or slow, which is the most that NTP corrects.
    pub clocks_drift: bool,
    /// Whether node faults can cut the power and flip a bit of a synced file. No preset includes that, because a program needs checksums
    /// and a second copy to survive it.
    pub corrupts: bool,
}

impl Faults {
    /// Injects no faults. Packets take 20 to 60 µs and arrive as they were sent.
    #[must_use]
    pub fn none() -> Self {
        Self {
            delay: (Duration::from_micros(20), Duration::from_micros(60)),
            cut: 0,
            stall: 0,
            stall_max: Duration::from_millis(200),
            reset: 0,
            refuse: 0,
            lose_dial: 0,
            slack: 0,
            hold: 0,
            slow_turn: 0,
            slow_turn_max: Duration::from_millis(20),
            slow_event: 0,
            slow_event_max: Duration::from_millis(50),
            slow_lane: 0,
            slow_lane_max: Duration::from_millis(5),
            slow_disk: 0,
            slow_disk_max: Duration::from_millis(300),
            full: 0,
            full_max: Duration::from_secs(2),
            disk_fails: 0,
            child_fails: 0,
            blow_every: Duration::ZERO,
            heal_max: Duration::from_secs(5),
            cut_links: false,
            cut_power: false,
            kill: false,
            wall_jumps: false,
            pauses: false,
            flaps: false,
            varies: false,
            all_kinds: false,
            slow_work: 0,
            slow_work_max: Duration::from_millis(300),
            points: 0,
            disk_hangs: false,
            clocks_drift: false,
            corrupts: false,
        }
    }

    /// Injects faults that must not affect a service's results: fragmented input, occasional delays everywhere, and
    /// input that is still delivered after the service has paused a connection. No data is lost and no connection
    /// fails.
    #[must_use]
    pub fn rough() -> Self {
        Self {
            delay: (Duration::from_micros(10), Duration::from_millis(2)),
            cut: 200,
            stall: 10,
            slack: 500,
            hold: 500,
            slow_turn: 10,
            slow_event: 5,
            slow_lane: 100,
            slow_disk: 50,
            slow_work: 50,
            varies: true,
            ..Self::none()
        }
    }

    /// Extends [`rough`](Self::rough) with errors that a service must handle: resets, failed dials, full disks and
    /// children that cannot start. Nodes keep running.
    #[must_use]
    pub fn harsh() -> Self {
        Self {
            reset: 2,
            refuse: 100,
            lose_dial: 50,
            full: 20,
            child_fails: 100,
            points: 100,
            ..Self::rough()
        }
    }

    /// Extends [`harsh`](Self::harsh) with node faults. About once a second, a link is cut, a node loses power, a process is killed or a
    /// wall clock jumps. Under `#[ringwise::simulation]`, it has [all kinds](Self::all_kinds) of faults but corruption.
    #[must_use]
    pub fn disastrous() -> Self {
        Self {
            blow_every: Duration::from_secs(2),
            cut_links: true,
            cut_power: true,
            kill: true,
            wall_jumps: true,
            all_kinds: true,
            ..Self::harsh()
        }
    }
}

/// Deliberate violations of the runtime's guarantees. Use them to check that a test fails when a guarantee that it
/// relies on is broken. Each integer is a probability in parts per thousand.
#[derive(Clone, Copy, Debug, Default)]
pub struct BrokenGuarantees {
    /// The probability that a write to the log is reported as durable although a power cut would lose the data.
    pub unsynced: u64,
    /// The probability that a core accepts partly written records when it recovers from a power cut. The lost bytes of those records are
    /// zero.
    pub unchecked: u64,
    /// The probability that two adjacent messages in a batch between cores are swapped.
    pub swap_lane: u64,
    /// The probability that a batch between cores loses one message.
    pub lose_tell: u64,
    /// The probability that one byte of a packet is corrupted.
    pub wrong_byte: u64,
    /// The probability, per turn, that timers fire up to 50 ms early.
    pub early_timer: u64,
    /// Whether a node starts although its disk has lost durable data.
    pub ignores_watermarks: bool,
    /// Whether `Context::is_snapshot_needed` stays `false` when the disk fills up.
    pub never_requests_snapshots: bool,
}

impl BrokenGuarantees {
    /// Returns whether any guarantee is broken.
    #[must_use]
    pub fn any(&self) -> bool {
        let Self {
            unsynced,
            unchecked,
            swap_lane,
            lose_tell,
            wrong_byte,
            early_timer,
            ignores_watermarks,
            never_requests_snapshots,
        } = *self;
        unsynced + unchecked + swap_lane + lose_tell + wrong_byte + early_timer > 0
            || ignores_watermarks
            || never_requests_snapshots
    }

    /// Keeps all guarantees.
    #[must_use]
    pub fn none() -> Self {
        Self::default()
    }
}

/// The mistakes of a service that the simulator looks for.
#[derive(Clone, Copy, Debug)]
pub struct Checks {
    /// Whether the test fails when a service breaks a rule that the reactor does not enforce: one event sends more than
    /// [`FANOUT_MAX`](machine::FANOUT_MAX) messages, or a record is appended after `DiskFull`. The default is `true`, but
    /// [`seeds`](crate::seeds()) turns it off.
    pub is_strict: bool,
    /// See [`Runs::fail_on_panics`](crate::Runs::fail_on_panics). The default is `false`, but [`seeds`](crate::seeds()) turns it on.
    pub fails_on_panics: bool,
    /// Whether the test fails when a shutdown lasts until its timeout, unless the test has chosen that timeout with `drain_within`, has
    /// allowed failures, or a fault has delayed the node. The default is `false`, but [`seeds`](crate::seeds()) turns it on.
    pub fails_on_late_shutdown: bool,
    /// See [`Runs::vary_order`](crate::Runs::vary_order). The default is `false`.
    pub varies_order: bool,
}

impl Default for Checks {
    fn default() -> Self {
        Self { is_strict: true, fails_on_panics: false, fails_on_late_shutdown: false, varies_order: false }
    }
}

impl Checks {
    /// Returns whether the trace names each poll of a task. That takes time, so only the checks that concern tasks enable it.
    pub(crate) fn traces_tasks(self) -> bool {
        self.fails_on_panics || self.varies_order
    }
}
