//! The options and startup of `faas serve`, which accepts tasks from clients and dispatches them to workers, and of
//! `faas dispatcher`, which only dispatches.

mod drain;
mod store;

use super::worker;
use crate::readiness;
use clap::Args;
use cli::doctor;
use cli::network::ports::{Guard, MainPort, Ports, no_port, tls_field};
use cli::options::values::{self, one_of};
use cli::options::{self, Common};
use cli::process::logs::{self, Level};
use cli::process::temporary::{SHARED_MEMORY, TemporaryFolder};
use cli::sandbox::private_keys;
use cli::security::auth;
use cli::security::login_options::LoginOptions;
use cli::security::tls_options::AcceptOptions;
use faas::{
    Access, ApiCompatibility, Config, Faas, FailureFormat, Limits, LocalWorkers, Mode, RetryPolicy, Role,
    Storage, Workers, protocol,
};
use reactor::supervisor::Isolation;
use reactor::{ExitError, ProcessSupervisor, RecoveryScope};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;
use store::StoreOptions;
use tls::TlsConfig;

/// The options of `faas serve`.
#[derive(Args)]
pub(super) struct Serve {
    /// Port for clients; 0 picks a free port, shown in the READY line. With `none`, clients can connect only through --tls-port
    #[arg(long, env = "RINGWISE_PORT", default_value = "8000")]
    port: MainPort,
    /// Serve only the REST API, and leave the tasks to the `faas dispatcher` processes on the same shared store
    #[arg(long, env = "RINGWISE_NO_DISPATCHER")]
    no_dispatcher: bool,
    #[command(flatten)]
    options: ServiceOptions,
}

/// The options of `faas dispatcher`.
#[derive(Args)]
pub(super) struct Dispatcher {
    /// Port for /metrics, /healthz and /readyz; 0 picks a free port, shown in the READY line [default: no port]
    #[arg(long, env = "RINGWISE_METRICS_PORT")]
    metrics_port: Option<u16>,
    #[command(flatten)]
    options: ServiceOptions,
}

/// The options that `faas serve` and `faas dispatcher` share.
#[derive(Args)]
#[command(mut_args = drain::with_help)]
struct ServiceOptions {
    #[command(flatten)]
    common: Common,
    /// Where tasks run. In local mode, the service starts workers on this machine. In pull and push mode, it starts none, and tasks
    /// wait until a `faas worker` connects. Both accept workers of either kind; a worker chooses with its --pull or --push
    #[arg(short, long, env = "RINGWISE_MODE", default_value = "local", value_parser = one_of(MODES))]
    mode: Mode,
    /// Total number of worker slots in local mode. A slot is a process that runs one task at a time [default: the number of CPUs]
    #[arg(short, long, env = "RINGWISE_WORKERS")]
    workers: Option<u16>,
    /// Port for workers in pull and push mode [default: 5555; `faas serve --port 0` picks a free port]
    #[arg(short = 'p', long, env = "RINGWISE_DISPATCH_PORT")]
    dispatch_port: Option<u16>,
    #[command(flatten)]
    store: StoreOptions,
    /// File of tokens, one per line. Clients (Authorization: Bearer TOKEN) and workers must send one of them
    #[arg(long, env = "RINGWISE_AUTH_FILE", value_name = "FILE")]
    auth_file: Option<PathBuf>,
    #[command(flatten)]
    logins: LoginOptions,
    #[command(flatten)]
    tls: AcceptOptions,
    #[command(flatten)]
    compatibility: CompatibilityOptions,
    #[command(flatten)]
    limits: LimitOptions,
    /// Python interpreter of local workers, 3.8 or newer. A function that is pickled by value must run on the Python version
    /// that pickled it [default: python3]
    #[arg(long, env = "RINGWISE_PYTHON", value_name = "PROGRAM")]
    python: Option<String>,
    /// Directories that local workers search for modules, before those in PYTHONPATH. For several, repeat the option or
    /// separate them with colons
    #[arg(long, env = "RINGWISE_PYTHONPATH", value_delimiter = ':', value_name = "DIR")]
    pythonpath: Vec<String>,
    /// Modules that local workers import once, before they fork slots. For several, repeat the option or separate them
    /// with commas
    #[arg(long, env = "RINGWISE_PRELOAD", value_delimiter = ',', value_name = "MODULE")]
    preload: Vec<String>,
    /// Let functions on local workers read this directory, even if the sandbox would otherwise block access to it. For several
    /// directories, repeat the option or separate them with colons
    #[arg(long, env = "RINGWISE_MOUNT", value_delimiter = ':', value_name = "DIR")]
    mount: Vec<PathBuf>,
    /// Let the local workers also run the functions whose queue has this name. For several, repeat the option or separate them with
    /// commas
    #[arg(long, env = "RINGWISE_LABEL", value_delimiter = ',', value_name = "NAME", value_parser = super::worker::label)]
    label: Vec<String>,
    /// Let functions of local workers use the network
    #[arg(long, env = "RINGWISE_ALLOW_NETWORK")]
    allow_network: bool,
    /// Let local workers run functions even if this machine's sandbox cannot protect private files. Functions may then be able to read the
    /// token file (--auth-file), TLS keys and other users' files
    #[arg(long, env = "RINGWISE_ALLOW_UNRESTRICTED")]
    allow_unrestricted: bool,
    /// Additional command-line arguments for local workers, such as "--slot-memory-mib 8192 --slot-cpu 1h". Repeatable
    #[arg(long, env = "RINGWISE_WORKER_ARGS", allow_hyphen_values = true)]
    worker_args: Vec<String>,
}

/// Options for the details of API responses.
#[derive(Args)]
struct CompatibilityOptions {
    /// API compatibility mode. strict validates function payloads, and returns status 201 for a created function or task. lax accepts any
    /// payload as a function, and returns 200
    #[arg(long, env = "RINGWISE_API_PROFILE", default_value = "strict", value_parser = one_of(PROFILES))]
    api_profile: ApiCompatibility,
    /// HTTP status for a created function or task [default: 201, or 200 with --api-profile lax]
    #[arg(long, env = "RINGWISE_CREATED_STATUS", value_parser = clap::value_parser!(u16).range(200..300))]
    created_status: Option<u16>,
    /// HTTP status for an unknown function or task [default: 404]
    #[arg(long, env = "RINGWISE_UNKNOWN_STATUS", value_parser = clap::value_parser!(u16).range(400..600))]
    unknown_status: Option<u16>,
    /// HTTP status for a result that is not ready [default: 200]
    #[arg(long, env = "RINGWISE_PENDING_STATUS", value_parser = clap::value_parser!(u16).range(200..600))]
    pending_status: Option<u16>,
    /// Result of a failed task: the exception object, or its message
    #[arg(long, env = "RINGWISE_FAILURE_AS", default_value = "exception", value_parser = one_of(FAILURES))]
    failure_as: FailureFormat,
    /// Status name that the API reports for a successful task
    #[arg(long, env = "RINGWISE_COMPLETED_WORD", default_value = "COMPLETED", ignore_case = true, value_parser = one_of(COMPLETED))]
    completed_word: &'static str,
}

/// Options for size, count and time limits.
#[derive(Args)]
struct LimitOptions {
    /// Maximum size of a request body; a larger one gets status 413
    #[arg(long, env = "RINGWISE_BODY_MAX", default_value = "48mb", value_name = "BYTES", value_parser = values::size)]
    body_max: usize,
    /// Maximum number of queued and running tasks; further tasks get status 429
    #[arg(long, env = "RINGWISE_TASKS_MAX", default_value_t = 2_000_000, value_name = "COUNT")]
    tasks_max: usize,
    /// Maximum total size of queued and running tasks; further tasks get status 429. The same limit applies separately to
    /// stored results, to the inputs of tasks, and to functions. When results reach it, those that were already fetched are evicted first
    #[arg(long, env = "RINGWISE_BYTES_MAX", default_value = "4gb", value_name = "BYTES", value_parser = values::size)]
    bytes_max: usize,
    /// Maximum size of one large argument or result. Large values are transferred separately from their task. A value above the
    /// limit gets status 413. The effective limit is never more than half of --data-bytes-max
    #[arg(long, env = "RINGWISE_DATA_MAX", default_value = "256mb", value_name = "BYTES", value_parser = values::size)]
    data_max: usize,
    /// Maximum total size of large arguments and results. At the limit, data that no task needs is evicted. If nothing can
    /// be evicted, requests get status 429
    #[arg(long, env = "RINGWISE_DATA_BYTES_MAX", default_value = "4gb", value_name = "BYTES", value_parser = values::size)]
    data_bytes_max: usize,
    /// Memory limit for large arguments and results. Data beyond the limit is written to files, except with --store memory
    #[arg(long, env = "RINGWISE_DATA_MEMORY_MAX", default_value = "128mb", value_name = "BYTES", value_parser = values::size)]
    data_memory_max: usize,
    /// Maximum number of functions. At the limit, the least recently used are evicted; if all are in use, requests get
    /// status 429
    #[arg(long, env = "RINGWISE_FUNCTIONS_MAX", default_value_t = 10_000, value_name = "COUNT")]
    functions_max: usize,
    /// Maximum number of tasks in one batch
    #[arg(long, env = "RINGWISE_BATCH_MAX", default_value_t = 10_000, value_name = "COUNT")]
    batch_max: usize,
    /// How long a result is kept after its task has ended. With --store log, this period starts again when the service restarts
    #[arg(long, env = "RINGWISE_RESULT_TTL", default_value = "24h", value_parser = values::span)]
    result_ttl: Duration,
    /// Maximum number of stored results. At the limit, the oldest are evicted, starting with results that were already fetched
    #[arg(long, env = "RINGWISE_RESULTS_MAX", default_value_t = 1_000_000, value_name = "COUNT")]
    results_max: usize,
    /// Time limit for a task that does not set its own ("timeout_s") [default: no limit]
    #[arg(long, env = "RINGWISE_TASK_TIMEOUT", value_parser = values::span)]
    task_timeout: Option<Duration>,
    /// Run time after which a task is logged and counted as slow; 0 turns this off
    #[arg(long, env = "RINGWISE_SLOW_TASK_TIME", default_value = "60s", value_parser = values::span)]
    slow_task_time: Duration,
    /// Maximum number of attempts for a task whose worker or slot is lost. After the last attempt, the task fails
    #[arg(long, env = "RINGWISE_MAX_ATTEMPTS", default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..=1000))]
    max_attempts: u32,
    /// Time after which a worker that has tasks is considered lost if it is silent or disconnected
    #[arg(long, env = "RINGWISE_HEARTBEAT_TIMEOUT", default_value = "30s", value_parser = values::span)]
    heartbeat_timeout: Duration,
}

const MODES: &[(&str, &str, Mode)] =
    &[("local", "", Mode::Local), ("pull", "", Mode::Pull), ("push", "", Mode::Push)];
const PROFILES: &[(&str, &str, ApiCompatibility)] =
    &[("strict", "", ApiCompatibility::STRICT), ("lax", "", ApiCompatibility::LAX)];
const FAILURES: &[(&str, &str, FailureFormat)] =
    &[("exception", "", FailureFormat::Exception), ("string", "", FailureFormat::Text)];
const COMPLETED: &[(&str, &str, &str)] = &[("COMPLETED", "", "COMPLETED"), ("COMPLETE", "", "COMPLETE")];

impl ServiceOptions {
    fn compatibility(&self) -> ApiCompatibility {
        let given = &self.compatibility;
        let profile = given.api_profile;
        ApiCompatibility {
            created_status: given.created_status.unwrap_or(profile.created_status),
            unknown_status: given.unknown_status.unwrap_or(profile.unknown_status),
            pending_status: given.pending_status.unwrap_or(profile.pending_status),
            completed_word: given.completed_word,
            failure_format: given.failure_as,
            ..profile
        }
    }

    /// Returns the limits for one core. The limits on tasks, bytes and results are divided among the cores.
    fn limits(&self, cores: usize) -> Limits {
        let limits = &self.limits;
        let share = |total: usize| total.div_ceil(cores.max(1));
        Limits {
            body_max: limits.body_max,
            tasks_max: share(limits.tasks_max),
            bytes_max: share(limits.bytes_max),
            data_max: limits.data_max,
            data_bytes_max: limits.data_bytes_max,
            data_memory_max: limits.data_memory_max,
            functions_max: limits.functions_max,
            batch_max: limits.batch_max,
            result_ttl: limits.result_ttl,
            results_max: share(limits.results_max),
            task_timeout: limits.task_timeout.unwrap_or_default(),
            slow_task_time: limits.slow_task_time,
            retries: RetryPolicy { attempts_max: limits.max_attempts, ..Limits::default().retries },
            heartbeat_timeout: limits.heartbeat_timeout,
            ..Limits::default()
        }
    }

    fn tls(&self) -> Result<TlsConfig, ExitError> {
        let mut config = self.tls.config()?;
        config.dial = self.store.tls()?;
        Ok(config)
    }

    /// Refuses options that contradict each other or this process's role (REST API, dispatcher, or both).
    fn check(&self, role: Role, has_shared_store: bool) -> Result<(), ExitError> {
        let worker_options = [
            ("--mode", self.mode != Mode::Local),
            ("--workers", self.workers.is_some_and(|workers| workers > 0)),
            ("--dispatch-port", self.dispatch_port.is_some()),
            ("--label", !self.label.is_empty()),
        ];
        let worker_option = worker_options.into_iter().find_map(|(name, is_set)| is_set.then_some(name));
        let body_sizes = 1024..=2 * protocol::PAYLOAD_MAX;
        Err(ExitError::misuse(match (role, worker_option) {
            (Role::Api, _) if !has_shared_store => {
                "--no-dispatcher needs a store that dispatchers can reach: add --store redis://HOST:PORT"
                    .into()
            }
            (Role::Api, Some(name)) => {
                format!("{name} has no effect with --no-dispatcher: pass it to `faas dispatcher`")
            }
            (Role::Dispatcher | Role::MonitoredDispatcher, _) if !has_shared_store => {
                "a dispatcher takes its tasks from a shared store: add --store redis://HOST:PORT".into()
            }
            (Role::Dispatcher | Role::MonitoredDispatcher, _) if self.tls.tls_port.is_some() => {
                "--tls-port is a port for clients, which a dispatcher does not accept: use --dispatch-port"
                    .into()
            }
            _ if self.mode != Mode::Local && !self.label.is_empty() => {
                "--label applies only to local workers: in pull and push mode, pass it to `faas worker`"
                    .into()
            }
            _ if !body_sizes.contains(&self.limits.body_max) => {
                format!("--body-max must be from {} to {}", body_sizes.start(), body_sizes.end())
            }
            _ => return Ok(()),
        }))
    }

    /// Warns if an option is set that has no effect in the chosen mode. This is not an error, because existing configurations may set
    /// such an option.
    fn warn_about_ignored_option(&self) {
        let is_local = self.mode == Mode::Local;
        let warning = if is_local && self.dispatch_port.is_some() {
            "--dispatch-port has no effect in local mode: add --mode push to accept remote workers"
        } else if !is_local && self.workers.is_some_and(|workers| workers > 0) {
            "--workers has no effect in pull and push mode: start workers with `faas worker`"
        } else {
            return;
        };
        logs::say(logs::Level::Warn, warning);
    }

    /// Returns the configuration of the local workers, which connect through Unix sockets in `folder`.
    fn local(&self, cpus: usize, folder: &Path, data: Option<&Path>) -> Result<LocalWorkers, ExitError> {
        let path = folder.join("core");
        let mut args: Vec<Box<str>> = vec!["worker".into()];
        let named = [
            ("--python", self.python.as_slice()),
            ("--pythonpath", &self.pythonpath),
            ("--preload", &self.preload),
            ("--label", &self.label),
        ];
        for (name, values) in named {
            args.extend(values.iter().flat_map(|value| [name.into(), value.as_str().into()]));
        }
        // Functions must not read other clients' data, tokens, passwords or TLS keys, or connect to the service's sockets.
        let keys = private_keys::paths_to_hide(&self.tls()?);
        let hidden = [Some(folder), data, self.logins.read_token_file.as_deref()]
            .into_iter()
            .flatten()
            .chain(self.store.secret_files(&self.common))
            .chain(keys.iter().map(PathBuf::as_path));
        args.extend(hidden.map(|path| format!("--hide-whole={}", path.display()).into()));
        args.extend(self.auth_file.iter().map(|file| format!("--auth-file={}", file.display()).into()));
        for folder in &self.mount {
            let folder = std::path::absolute(folder).unwrap_or_else(|_| folder.clone());
            args.push(format!("--mount={}", folder.display()).into());
        }
        let worker_args = self.worker_args.join(" ");
        let is_networked = self.allow_network && !worker_args.contains("--allow-network");
        args.extend(is_networked.then(|| "--allow-network".into()));
        args.extend(self.allow_unrestricted.then(|| "--allow-unrestricted".into()));
        args.extend(worker_args.split_whitespace().map(Box::from));
        let env = std::env::vars_os()
            .filter_map(|(name, value)| name.into_string().ok().zip(value.into_string().ok()))
            .filter(|(name, _)| {
                name.starts_with("PYTHON") || ["VIRTUAL_ENV", "PATH"].contains(&name.as_str())
            })
            .map(|(name, value)| (name.into(), value.into()))
            .chain(folder.parent().map(|parent| ("TMPDIR".into(), parent.to_string_lossy().into())))
            .collect();
        Ok(LocalWorkers {
            socket_path: path.display().to_string().into(),
            program: options::own_program()?,
            args,
            slots: self.workers.unwrap_or(cpus as u16).max(1),
            env,
        })
    }
}

/// Runs the service until it receives SIGTERM.
pub(super) fn serve(cli: &Serve) -> Result<(), ExitError> {
    run(&cli.options, if cli.no_dispatcher { Role::Api } else { Role::Both }, cli.port.0)
}

/// Runs a dispatcher until it receives SIGTERM.
pub(super) fn dispatch(cli: &Dispatcher) -> Result<(), ExitError> {
    let role = if cli.metrics_port.is_some() { Role::MonitoredDispatcher } else { Role::Dispatcher };
    run(&cli.options, role, cli.metrics_port)
}

/// The addresses on which this process listens. If the process's role does not need one of them, that field holds a placeholder, which
/// the service ignores.
struct Listeners {
    ports: Ports,
    http: SocketAddr,
    workers: Workers,
    /// The directory with the sockets of local workers.
    sockets: Option<TemporaryFolder>,
    ready_line: String,
}

impl Listeners {
    fn bind(
        cli: &ServiceOptions,
        role: Role,
        mut ports: Ports,
        port: Option<u16>,
        data: Option<&Path>,
        cpus: usize,
    ) -> Result<Self, ExitError> {
        let guard = Guard::Token(cli.auth_file.is_some());
        let port = ports.secure(&cli.tls, cli.tls()?, port)?;
        let bind = |name, port| {
            ports.bind("--listen", name, SocketAddr::new(cli.common.main_address(), port), guard)
        };
        let unused = SocketAddr::new(cli.common.main_address(), 0);
        let (http, head, tls) = if role == Role::Dispatcher {
            (unused, "dispatcher".into(), None)
        } else if role == Role::MonitoredDispatcher {
            let http = bind("metrics", port.ok_or_else(no_port)?)?;
            (http, format!("dispatcher metrics={http}"), None)
        } else {
            let http = bind("http", port.ok_or_else(no_port)?)?;
            (http, format!("faas http={http}"), ports.bind_tls(http, guard)?)
        };
        let (dispatch, workers, sockets) = if role == Role::Api {
            (String::new(), Workers::External(unused.into()), None)
        } else if cli.mode == Mode::Local {
            let folder = sockets_folder(data.or(cli.common.data.as_deref()))?;
            let local = cli.local(cpus, folder.path(), data)?;
            worker::check_local(&local.args, folder.path())?;
            (format!(" dispatch=unix:{}-0", local.socket_path), Workers::Local(local), Some(folder))
        } else {
            let default = if role == Role::Both && port == Some(0) { 0 } else { 5555 };
            let at = bind("dispatch", cli.dispatch_port.unwrap_or(default))?;
            (format!(" dispatch={at}"), Workers::External(at.into()), None)
        };
        let ready_line = format!("READY {head}{dispatch}{} pid={}", tls_field(tls), std::process::id());
        Ok(Self { ports, http, workers, sockets, ready_line })
    }
}

/// Creates the directory for the sockets of the local workers, who create their own directories beside it.
fn sockets_folder(data: Option<&Path>) -> Result<TemporaryFolder, ExitError> {
    let mut fallbacks = [data, Some(Path::new(SHARED_MEMORY))];
    // Shared memory is small, but functions that run as other users cannot enter the data directory.
    if Isolation::new(&[]).is_ok_and(|isolation| isolation.has_users()) {
        fallbacks.reverse();
    }
    TemporaryFolder::with_fallbacks("ringwise-faas-", 0o700, &fallbacks)
}

fn run(cli: &ServiceOptions, role: Role, port: Option<u16>) -> Result<(), ExitError> {
    let common = &cli.common;
    logs::want(common.log_level, common.log_format);
    let ports = Ports::on_all_addresses(common);
    ports.check("--listen", common.main_address(), Guard::Token(cli.auth_file.is_some()))?;
    let tokens = cli.logins.tokens(&auth::tokens(cli.auth_file.as_deref())?)?;
    let shared_store = cli.store.shared()?;
    cli.check(role, shared_store.is_some())?;
    cli.warn_about_ignored_option();
    let cpus = reactor::core_count(&common.cores());
    reactor::limit_default_cores(super::DEFAULT_CORES_MAX, None);
    let count = reactor::core_count(&common.cores());
    let data = cli.store.log_directory(common)?;
    // Fork before any thread is started. The supervisor owns the workers and stops them when this process exits.
    let has_local_workers = cli.mode == Mode::Local && role != Role::Api;
    let supervisor = has_local_workers.then(|| ProcessSupervisor::fork(count)).transpose()?;
    doctor::before_start(count, super::CLIENTS)?;
    let Listeners { ports, http, workers, sockets, ready_line } =
        Listeners::bind(cli, role, ports, port, data.as_deref(), cpus)?;
    readiness::announce_after(if shared_store.is_some() { 1 + count } else { 1 }, ready_line);
    let kills_tasks = has_local_workers || (data.is_none() && shared_store.is_none());
    let has_remote_workers = cli.mode != Mode::Local && role != Role::Api;
    let config = Config {
        role,
        http: http.into(),
        access: Access { tokens, allows_other_users: common.insecure_open, host_names: common.host_names() },
        compatibility: cli.compatibility(),
        workers,
        mode: cli.mode,
        stopping_workers_timeout: (has_remote_workers && !kills_tasks)
            .then(|| drain::timeout(common.drain_timeout, true)),
        limits: cli.limits(if shared_store.is_some() { 1 } else { count }),
        storage: match shared_store {
            Some(store) => Storage::Shared(Box::new(store)),
            None if data.is_some() => Storage::Log,
            None => Storage::Memory,
        },
        is_process_alive,
        log_line: |line| logs::say(Level::Info, line),
        log_warning: |line| logs::say(Level::Warn, line),
    };
    let mut plan = common.runtime("faas", config, ports.into_addresses());
    plan.shutdown_timeout = drain::timeout(common.drain_timeout, kills_tasks);
    plan.supervisor = supervisor;
    plan.data = data;
    plan.recovery = RecoveryScope::All;
    // A large argument or result is added to a connection's output buffer in one piece, so the limit on that buffer must exceed
    // `--data-max`.
    plan.limits.output_max = cli.limits.data_max.saturating_add(64 * 1024 * 1024).max(256 * 1024 * 1024);
    plan.on_ready = Box::new(readiness::report);
    reactor::run::<Faas>(plan)?;
    drop(sockets);
    logs::say(Level::Info, "drained");
    Ok(())
}

/// Whether this machine has a process with this ID that is not a zombie.
fn is_process_alive(pid: u32) -> bool {
    match std::fs::read(format!("/proc/{pid}/stat")) {
        // The state follows the process's name, which is in parentheses.
        Ok(stat) => !matches!(stat.rsplit(|byte| *byte == b')').next(), Some([b' ', b'Z' | b'X', ..])),
        Err(error) => error.kind() != std::io::ErrorKind::NotFound,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::Parser;

    #[derive(Parser)]
    enum Cli {
        Serve(Serve),
    }

    /// Returns the arguments that local workers get with this configuration file.
    fn worker_command_line(text: &str) -> String {
        let file = tempfile::NamedTempFile::new().expect("a file");
        std::fs::write(&file, text).expect("the file is writable");
        let words = ["faas".into(), "serve".into(), "--config".into(), file.path().into()];
        let Cli::Serve(cli) = options::parse_words(&words).expect("the configuration is valid");
        cli.options.local(1, Path::new("/sockets"), None).expect("the executable exists").args.join(" ")
    }

    #[test]
    fn config_arrays_and_strings_give_the_same_worker_arguments() {
        let expected = "worker --pythonpath /c --pythonpath /d --preload math --preload json --hide-whole=/sockets \
                        --mount=/a --mount=/b --slot-cpu 1h";
        let arrays = "mount = ['/a', '/b']\npythonpath = ['/c', '/d']\npreload = ['math', 'json']\n\
                      worker-args = ['--slot-cpu', '1h']";
        let strings =
            "mount = '/a:/b'\npythonpath = '/c:/d'\npreload = 'math,json'\nworker-args = '--slot-cpu 1h'";
        assert_eq!(worker_command_line(arrays), expected);
        assert_eq!(worker_command_line(strings), expected);
    }
}
