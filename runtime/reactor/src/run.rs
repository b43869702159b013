//! Runs a service with the settings in a `RuntimeConfig`. `run` starts a thread for each core, and returns every core's
//! service when the threads have ended. In the meantime, the main thread handles signals and the cores' reports.

use crate::blob_store::BlobStore;
use crate::cluster::{ClusterConfig, Links};
use crate::config::RuntimeConfig;
use crate::connections::{Connections, Handshakes, descriptor_table};
use crate::context::CoreContext;
use crate::cores::caller::{Caller, with_caller};
use crate::cores::channels::{CoreChannels, CoreHandles, Inbox};
use crate::cores::contention::Contention;
use crate::cores::executor::{CoreThreads, Executor};
use crate::cores::sleep;
use crate::doctor::{self, CoreSetup};
use crate::driver::{Driver, Ring};
use crate::file_io::Files;
use crate::hot_upgrade::UpgradeHandover;
use crate::io_uring::ReceiveBuffers;
use crate::lifecycle::CoreLifecycle;
use crate::lifecycle::commands::{CoreReport, EndReport};
use crate::lifecycle::fatal::{self, ExitError, ExitOnPanic, STATUS_BUG};
use crate::lifecycle::main_thread::{MainThread, Outcome};
use crate::lifecycle::owner::Owner;
use crate::lifecycle::restart::Restarter;
use crate::limits::Limits;
use crate::listeners::descriptor_reserve::DescriptorReserve;
use crate::listeners::{ListenAddresses, Listeners};
use crate::metrics::{Collections, Counters};
use crate::stall_detector::{StallDetector, StallWarnings};
use crate::stall_heartbeats::StallHeartbeats;
use crate::stand_in::Recovery;
use crate::supervisor::SupervisorClient;
use crate::supervisor::children::Children;
use crate::timers::{RuntimeTimers, clock};
use crate::turn::Core;
use crate::udp::UdpSockets;
use crate::wal::errors::LogError;
use crate::wal::generations::{Generations, RecoveryScope};
use crate::wal::shared_reading::{SharedReader, TaskChannel};
use crate::wal::storage::Storage;
use crate::wal::{Preparation, WalOptions};
use crate::work_options::WorkOptions;
use flume::{Receiver, Sender};
use machine::buffer_budget::{Budget, SharedTotal};
use machine::{CoreId, Recovered, Seed, Service, ShardInfo, Timers};
use std::collections::VecDeque;
use std::convert::identity;
use std::marker::PhantomData;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

struct CoreStart<S: Service> {
    name: &'static str,
    shard: ShardInfo,
    config: S::Config,
    configs: Receiver<S::Config>,
    seed: Seed,
    limits: Limits,
    buffered_bytes: SharedTotal,
    rx_timestamps: bool,
    spin: Duration,
    spins_for_answers: bool,
    /// Unpins the core while other threads compete for its CPU. It is `None` if the core is not pinned, or if its CPU
    /// was configured explicitly.
    contention: Option<Contention>,
    stall_threshold: Duration,
    stall_warnings: Arc<StallWarnings>,
    warn: fn(&str),
    log_version: u32,
    recovery_advice: fn(LogError) -> ExitError,
    remembers_addresses: bool,
    work_options: WorkOptions,
    wal_options: WalOptions,
    blob_store: BlobStore,
    generations: Option<Arc<Generations>>,
    recovery: Arc<Recovery>,
    /// Present on core 0 if the service has a `LogReader`. Every core then has `recovery_tasks`.
    shared_reader: Option<SharedReader>,
    recovery_tasks: Option<TaskChannel>,
    listen: ListenAddresses,
    cluster: Option<ClusterConfig>,
    supervisor: Option<SupervisorClient>,
    cores: Arc<CoreHandles>,
    inbox: Inbox,
    /// The state that the previous process's cores exported in a hot upgrade.
    imported: Arc<Vec<(CoreId, Vec<u8>)>>,
    reports: Sender<CoreReport>,
    panic_guard: fn() -> Option<ExitOnPanic>,
}

/// Runs a service on every configured core until all cores have shut down or finished their work. Returns the services
/// in core order.
///
/// # Errors
/// Returns the reason why the program could not start or continue, with an exit status. A service's panic is also
/// returned as an error, unless [`fatal::install`] has been called. In that case a panic exits
/// the process.
pub fn run<S>(config: RuntimeConfig<S::Config>) -> Result<Vec<S>, ExitError>
where
    S: Service + Send,
    S::Config: Clone + Send,
{
    run_for(Owner::Program, config, identity)
}

/// The general form of [`run()`], for any kind of caller. `finish` runs on each core and converts its service into the result, so the
/// service need not be `Send`.
///
/// # Errors
/// The errors of [`run()`].
pub fn run_for<S, T: Send + 'static>(
    owner: Owner,
    config: RuntimeConfig<S::Config>,
    finish: fn(S) -> T,
) -> Result<Vec<T>, ExitError>
where
    S: Service,
    S::Config: Clone + Send,
{
    let Owner::BlockOn(_) = owner else { return run_cores(&owner, config, None, finish) };
    // Growing the table is slow once the process has a second thread.
    descriptor_table::reserve();
    // This may change the signal mask, so it must also happen on the thread of core 0.
    owner.catch_signals(&config)?;
    with_caller(|caller| run_cores(&owner, config, Some(caller), finish))
        .map_err(|error| ExitError::machine(format!("cannot start a thread: {error}")))?
}

/// If there is a `caller`, core 0 runs on its thread.
fn run_cores<S, T: Send + 'static>(
    owner: &Owner,
    mut config: RuntimeConfig<S::Config>,
    caller: Option<&Caller>,
    finish: fn(S) -> T,
) -> Result<Vec<T>, ExitError>
where
    S: Service,
    S::Config: Clone + Send,
{
    let stand_in = config.stand_in.take().filter(|_| config.data.is_some());
    let stand_in =
        stand_in.map(|stand_in| stand_in.listen(&config.listen, config.limits.keepalive)).transpose()?;
    let (cpus, is_pinned) = config.chosen_cores()?;
    let signals = owner.catch_signals(&config)?;
    let restarter = Restarter::new();
    descriptor_table::reserve();
    // Setting up the cores can fail, so do it before anything that has effects outside this process.
    let set_up = |driver| match CoreThreads::new(config.name, &cpus, is_pinned, config.limits, driver, caller)
    {
        (threads, None) => Ok(threads),
        (threads, refusal) => {
            let made = threads.len();
            drop(threads);
            Err(doctor::refused(CoreSetup { wanted: cpus.len(), made, refusal }, driver))
        }
    };
    let core_threads = Driver::choose(set_up, config.warn)?;
    let imported = config.handover.as_mut().map(UpgradeHandover::receive_state).transpose()?;
    let imported = Arc::new(imported.unwrap_or_default());
    let open = |data| Generations::open(data, cpus.len() as u16, config.log_version, config.recovery);
    let generations = config.data.as_deref().map(open).transpose().map_err(config.recovery_advice)?;
    let (reports, reported) = flume::unbounded();
    let (cores, inboxes) = CoreHandles::new(cpus.len())
        .map_err(|error| ExitError::machine(format!("no descriptor left for a core's eventfd: {error}")))?;
    config.metrics.attach(&cores);
    let stall_warnings = StallWarnings::new(config.warn);
    let recovery = Arc::new(Recovery::default());
    let may_share = generations.is_some() && config.recovery == RecoveryScope::All && cpus.len() > 1;
    let reader = may_share.then(|| S::log_reader(&config.config, cpus.len() as u16)).flatten();
    let (mut shared_reader, channels) = reader.map(|reader| SharedReader::new(reader, cpus.len())).unzip();
    let mut task_channels = channels.into_iter().flatten();
    let mut work = Vec::new();
    let mut configs = Vec::new();
    let buffered_bytes = SharedTotal::default();
    for (index, inbox) in inboxes.into_iter().enumerate() {
        let core = CoreId(index as u16);
        let (config_sender, core_configs) = flume::unbounded();
        configs.push(config_sender);
        let start = CoreStart {
            name: config.name,
            shard: ShardInfo { node: config.node, core, cores: cpus.len() as u16 },
            config: config.config.clone(),
            configs: core_configs,
            seed: Seed::new(config.seed).derive("core", index as u64),
            limits: config.limits,
            buffered_bytes: buffered_bytes.clone(),
            rx_timestamps: config.rx_timestamps,
            spin: config.spin,
            spins_for_answers: config.spins_for_answers,
            contention: (is_pinned && config.cores.is_empty()).then(|| Contention::new(cpus[index])),
            stall_threshold: config.stall_threshold,
            stall_warnings: stall_warnings.clone(),
            warn: config.warn,
            log_version: config.log_version,
            recovery_advice: config.recovery_advice,
            remembers_addresses: config.remembers_addresses,
            work_options: config.work,
            wal_options: config.wal_options.clone(),
            blob_store: BlobStore::new(config.data.clone(), core, cores.clone()),
            generations: generations.clone(),
            recovery: recovery.clone(),
            shared_reader: shared_reader.take(),
            recovery_tasks: task_channels.next(),
            listen: config.listen.clone(),
            cluster: config.cluster.clone(),
            supervisor: config.supervisor.as_mut().map(|supervisor| supervisor.client(core)),
            cores: cores.clone(),
            inbox,
            imported: imported.clone(),
            reports: reports.clone(),
            panic_guard: owner.panic_guard(),
        };
        let end_report = EndReport(reports.clone());
        work.push(move |executor| run_core::<S>(executor, start, end_report).map(finish));
    }
    drop(reports);
    let threads = core_threads.start(work);
    let is_interrupted = || signals.termination().is_some() || !reported.is_empty();
    let early_connections = stand_in.map(|serve| serve(&recovery, &is_interrupted)).unwrap_or_default();
    let main_thread = MainThread {
        is_shutdown_delayed: S::delays_shutdown(&config.config),
        config: &mut config,
        cores: &cores,
        restarter: &restarter,
        reports: reported,
        signals,
        generations: generations.as_deref(),
        configs,
        early_connections,
    };
    let outcome = catch_unwind(AssertUnwindSafe(|| {
        let _exit = owner.panic_guard()();
        main_thread.run()
    }));
    let supervisor = config.supervisor.take();
    // In a hot upgrade, dropping `config` closes the socket to the previous process, so the previous process notices if this process has
    // failed. The service's own configuration may hold sockets to the supervisor, and those are closed too. The supervisor does not exit
    // while such a socket is open, so `supervisor.wait()` below would otherwise never return.
    drop(config);
    // Join all threads before returning an error, because the caller may go on to call `run` again.
    let ended: Vec<_> = threads.into_iter().map(|join| join()).collect();
    let outcome = outcome.unwrap_or_else(|panic| resume_unwind(panic));
    // If a core panicked, report the panic instead of the errors that it caused on other cores.
    let services: Result<Vec<_>, ExitError> = ended.into_iter().map(service_of).collect();
    let outcome = services.and_then(|services| Ok((services, outcome?)));
    // After a hot upgrade the supervisor keeps running for the new process.
    let is_upgraded = matches!(outcome, Ok((_, Outcome::Upgraded)));
    if let Some(supervisor) = supervisor.filter(|_| !is_upgraded) {
        supervisor.wait();
    }
    if matches!(outcome, Ok((_, Outcome::Restart))) {
        restarter.restart(signals)?;
    }
    outcome.map(|(services, _)| services.into_iter().flatten().collect())
}

/// Converts a core thread's result. `None` means that the core reported a failure.
fn service_of<S>(ended: std::thread::Result<Option<Option<S>>>) -> Result<Option<S>, ExitError> {
    ended.map(Option::flatten).map_err(|panic| {
        let text = panic.downcast_ref::<&str>().copied();
        let what =
            text.or_else(|| panic.downcast_ref::<String>().map(String::as_str)).unwrap_or("no message");
        ExitError { status: STATUS_BUG, sentence: format!("a core panicked: {what}") }
    })
}

/// The body of a core's thread. Returns `None` after reporting a failure.
fn run_core<S: Service>(executor: Executor, start: CoreStart<S>, end_report: EndReport) -> Option<S> {
    // Dropped last, or during a panic, so that `Ended` is always the final report.
    let _end_report = end_report;
    let _exit = (start.panic_guard)();
    let reports = start.reports.clone();
    let report_failure = |error| {
        let _ = reports.send(CoreReport::Failed(error));
        let _ = reports.send(CoreReport::ShutdownComplete);
    };
    executor.run(|ring, buffers| serve::<S>(start, ring, buffers)).map_err(report_failure).ok()
}

async fn serve<S: Service>(start: CoreStart<S>, ring: Ring, buffers: ReceiveBuffers) -> Result<S, ExitError> {
    let (shard, limits) = (start.shard, start.limits);
    let marks = (limits.lane_high, limits.lane_low);
    let Inbox { deliveries, commands } = start.inbox;
    let reserve = DescriptorReserve::new(start.generations.is_some(), shard.cores, start.warn);
    let mut cx = CoreContext {
        shard,
        seed: start.seed,
        limits,
        now: clock::now(),
        ring,
        pending: VecDeque::new(),
        service_timers: Timers::new(),
        runtime_timers: RuntimeTimers::default(),
        connections: Connections::new(shard, start.rx_timestamps),
        budget: Budget::new(start.buffered_bytes, shard.cores, limits.output_max),
        handshakes: Handshakes::new(start.listen.tls(), shard.cores, start.warn),
        channels: CoreChannels::new(shard.core, start.cores, deliveries, marks),
        listeners: Listeners::new(start.listen, reserve),
        children: Children::new(start.supervisor),
        blob_store: start.blob_store,
        files: Files::default(),
        udp: UdpSockets::default(),
        pending_work: 0,
        work_options: start.work_options,
        remembers_addresses: start.remembers_addresses,
        storage: Storage::new(shard.core, start.generations.clone(), start.warn),
        links: Links::new(start.name, start.cluster, start.warn),
        collections: Collections::default(),
        lifecycle: CoreLifecycle::default(),
        counters: Counters::default(),
        stall_detector: StallDetector::new(shard.core, start.stall_threshold, start.stall_warnings),
        stall_heartbeats: StallHeartbeats::new(start.warn),
        forwarded_call: None,
        message: PhantomData,
    };
    let mut service = S::start(&start.config, &mut cx);
    if let Some(generations) = &start.generations {
        let (name, version, advise) = (start.name, start.log_version, start.recovery_advice);
        let options = match service.appends_records() {
            true => start.wal_options,
            // The log rounds this size up to one disk block.
            false => WalOptions { segment_bytes: 0, ..start.wal_options },
        };
        let preparation =
            if service.acknowledges_early() { Preparation::Allocate } else { Preparation::ZeroFill };
        let is_shared = start.shared_reader.is_some();
        let read_logs = {
            let (generations, options, progress) =
                (generations.clone(), options.clone(), start.recovery.clone());
            move |on_recovered: &mut dyn FnMut(Recovered<'_>)| {
                generations
                    .read(shard, name, version, &options, is_shared, &mut |recovered| {
                        if shard.core.0 == 0 {
                            let (Recovered::SnapshotPart(bytes) | Recovered::Record(bytes)) = recovered;
                            progress.bytes.fetch_add(bytes.len() as u64, Ordering::Relaxed);
                        }
                        on_recovered(recovered);
                    })
                    .map_err(advise)
            }
        };
        let opening = match (start.recovery_tasks, start.shared_reader) {
            (None, _) => read_logs(&mut |recovered| service.on_recover(recovered)),
            (Some(tasks), Some(reader)) => {
                reader.run(read_logs, || tasks.serve(|task| service.on_recovery_task(task)))
            }
            (Some(tasks), None) => {
                tasks.serve(|task| service.on_recovery_task(task));
                generations.find_end(shard, name, version, &options).map_err(advise)
            }
        };
        let (log, found) = generations.open_log(opening, &options, preparation)?;
        if found.is_torn {
            fatal::print_line(&format!(
                "{name}: core {} kept {} snapshot parts and {} records, and discarded an unfinished \
                 write after them that was never synced",
                shard.core.0, found.parts, found.records
            ));
        }
        if shard.core.0 == 0 && !log.is_direct() {
            fatal::print_line(&format!(
                "{name}: the data directory does not support direct I/O, so writes go through the page cache"
            ));
        }
        cx.storage.open(log);
    }
    for (core, state) in start.imported.iter() {
        service.on_import_state(*core, state);
    }
    let mut core = Core::new(service, cx, buffers, (commands, start.configs), start.reports);
    // This guard ends the process before a panic drops the core, which could wait for the disk or for other threads.
    let _exit = (start.panic_guard)();
    start.recovery.finish();
    core.start();
    sleep::run(&mut core, start.spin, start.spins_for_answers, start.contention).await;
    core.flush_on_exit();
    Ok(core.service)
}
