//! `faas worker`: the program that runs functions.

mod app;
mod files;

use super::{readiness, trial};
use clap::{ArgGroup, Args, FromArgMatches as _};
use cli::doctor;
use cli::options::sizes;
use cli::options::values::{self, Cores};
use cli::process::logs::{self, Level};
use cli::process::temporary::TemporaryFolder;
use cli::sandbox::private_keys;
use cli::security::tls_options::{self, DialOptions};
use faas::protocol::WorkerMode;
use faas::worker::{self, Config, Interpreter, Sandbox, SlotLimits};
use files::WorkerFiles;
use machine::Address;
use reactor::supervisor::Isolation;
use reactor::{ExitError, ProcessSupervisor, RuntimeConfig};
use std::fs::Permissions;
use std::num::NonZeroUsize;
use std::os::unix::fs::PermissionsExt as _;
use std::os::unix::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::time::Duration;
use tls::TlsConfig;

/// The maximum number of slots per worker. Each slot takes two processes and a connection.
const SLOTS_MAX: u16 = 1024;

/// Stands for no limit on a shutdown, for which the runtime needs a deadline.
const ENDLESS: Duration = Duration::from_hours(10 * 365 * 24);

/// The maximum length of a label, in bytes.
const LABEL_MAX: usize = 255;

/// The options that would have no effect with `--app`, although an operator may rely on them.
const SANDBOX_OPTIONS: [&str; 8] = [
    "hide",
    "preload",
    "slot_cpu",
    "slot_file_mib",
    "slot_memory_mib",
    "slot_output_kib",
    "slot_processes",
    "slot_users",
];

/// The options of `faas worker`.
#[derive(Args)]
#[command(group(ArgGroup::new("mode").args(["pull", "push"])))]
pub(super) struct Worker {
    /// Request tasks from the service when a slot is free (the default)
    #[arg(long)]
    pull: bool,
    /// Let the service send tasks
    #[arg(long)]
    push: bool,
    /// Number of concurrent tasks, each in its own process. `auto` is the setting `worker_concurrency` of --app, or else 1
    #[arg(default_value = "auto", value_parser = slots)]
    slots: Slots,
    /// Address of the service: tcp://HOST:PORT, tls://HOST:PORT or unix:PATH. Any --tls option turns tcp:// into tls://. You can give
    /// several addresses, as separate arguments or separated by commas. If one fails, the worker tries the next
    #[arg(default_value = "tcp://127.0.0.1:5555", value_delimiter = ',', value_parser = service)]
    service: Vec<ServiceAddress>,
    /// Run only the tasks of the `ringwise.App` in this module, without a sandbox, and with the worker's user, environment and directory.
    /// Needs --auth-file
    #[arg(short = 'A', long, env = "RINGWISE_APP", value_name = "MODULE[:NAME]", conflicts_with_all = SANDBOX_OPTIONS)]
    app: Option<String>,
    /// Also run the functions whose queue has this name. For several, repeat the option or separate them with commas
    #[arg(long, env = "RINGWISE_LABEL", value_delimiter = ',', value_name = "NAME", value_parser = label)]
    label: Vec<String>,
    /// Run only the application's tasks in these queues, and not those without a queue. As in Celery, the name `celery` also stands for the
    /// tasks without a queue. For several, repeat the option or separate them with commas. Needs --app
    #[arg(short = 'Q', long, env = "RINGWISE_QUEUES", value_delimiter = ',', value_name = "NAME", value_parser = label)]
    #[arg(requires = "app", conflicts_with = "label")]
    queues: Vec<String>,
    /// Replace a slot's process after it has run this many tasks, which frees any memory that they have leaked [default: no limit, or the
    /// application's `worker_max_tasks_per_child`]
    #[arg(long, env = "RINGWISE_MAX_TASKS_PER_CHILD", value_name = "COUNT")]
    max_tasks_per_child: Option<NonZeroUsize>,
    #[command(flatten)]
    dial: DialOptions,
    #[command(flatten)]
    pub(super) python: Python,
    #[command(flatten)]
    sandbox: SandboxLimits,
    /// CPU to run the worker process on, as the kernel numbers it. The slots, which execute tasks, may run on any CPU
    #[arg(long, env = "RINGWISE_CORES", value_parser = values::cores)]
    cores: Option<Cores>,
    /// File of tokens; the worker authenticates to the service with the first token
    #[arg(long, env = "RINGWISE_AUTH_FILE", value_name = "FILE")]
    auth_file: Option<PathBuf>,
    /// Configuration file. It can set any option; the key is the option's name without the leading dashes
    #[arg(long, env = "RINGWISE_CONFIG", value_name = "FILE.toml")]
    config: Option<PathBuf>,
    /// Verbosity of the log on standard error
    #[arg(short = 'l', long, env = "RINGWISE_LOG_LEVEL", default_value = "info")]
    log_level: logs::Level,
    /// Format of the log on standard error
    #[arg(long, env = "RINGWISE_LOG_FORMAT", default_value = "text")]
    log_format: logs::Format,
    /// How long running tasks may take to finish after SIGTERM [default: no limit]
    #[arg(long, env = "RINGWISE_DRAIN_TIMEOUT", value_parser = values::span)]
    drain_timeout: Option<Duration>,
    /// Time that the idle worker polls for work before it sleeps, in microseconds
    #[arg(long, env = "RINGWISE_SPIN_US", default_value_t = 0)]
    spin_us: u64,
}

/// The options that choose a worker's Python and its modules.
#[derive(Args)]
pub(super) struct Python {
    /// Python interpreter that runs functions, 3.8 or newer. A function that is pickled by value must run on the Python
    /// version that pickled it
    #[arg(long, env = "RINGWISE_PYTHON", default_value = "python3", value_name = "PROGRAM")]
    python: String,
    /// Modules to import once, before slots are forked. For several, repeat the option or separate them with commas
    #[arg(long, env = "RINGWISE_PRELOAD", value_delimiter = ',', value_name = "MODULE")]
    preload: Vec<String>,
    /// Directories to search for modules, before those in PYTHONPATH. For several, repeat the option or separate them
    /// with colons
    #[arg(long, env = "RINGWISE_PYTHONPATH", value_delimiter = ':', value_name = "DIR")]
    pythonpath: Vec<String>,
}

/// Limits on the resources of functions. A value of 0 means no limit.
#[derive(Args)]
struct SandboxLimits {
    /// Limit on the writable memory of each process, in MiB
    #[arg(long, env = "RINGWISE_SLOT_MEMORY_MIB", default_value_t = 2048, value_parser = sizes::mebibytes)]
    slot_memory_mib: u64,
    /// File size limit, in MiB
    #[arg(long, env = "RINGWISE_SLOT_FILE_MIB", default_value_t = 1024, value_parser = sizes::mebibytes)]
    slot_file_mib: u64,
    /// Limit on the CPU time that a process may use for one task
    #[arg(long, env = "RINGWISE_SLOT_CPU", default_value = "0", value_parser = values::span)]
    slot_cpu: Duration,
    /// Limit on the processes and threads of a slot
    #[arg(long, env = "RINGWISE_SLOT_PROCESSES", default_value_t = 64)]
    slot_processes: u64,
    /// Limit on a task's printed output, in KiB
    #[arg(long, env = "RINGWISE_SLOT_OUTPUT_KIB", default_value_t = 16 * 1024, value_parser = sizes::kibibytes)]
    slot_output_kib: u64,
    /// Size of the file cache that keeps large arguments for later tasks, in MiB. The cache is in the temporary directory
    /// (TMPDIR)
    #[arg(long, env = "RINGWISE_DATA_CACHE_MIB", default_value_t = 4096, value_parser = sizes::mebibytes)]
    data_cache_mib: u64,
    /// Let functions read this directory, even if the sandbox would otherwise block access to it. For several directories,
    /// repeat the option or separate them with colons
    #[arg(long, env = "RINGWISE_MOUNT", value_delimiter = ':', value_name = "DIR")]
    mount: Vec<PathBuf>,
    /// Let functions use the network
    #[arg(long, env = "RINGWISE_ALLOW_NETWORK")]
    allow_network: bool,
    /// Files and directories to hide from functions, in addition to --auth-file. For several, repeat the option or
    /// separate them with colons
    #[arg(long, env = "RINGWISE_HIDE", value_delimiter = ':', value_name = "PATH")]
    hide: Vec<PathBuf>,
    /// Like --hide, but takes a single path, which may contain colons
    #[arg(long, hide = true, value_name = "PLACE")]
    hide_whole: Vec<PathBuf>,
    /// Run functions even if this machine's sandbox cannot protect private files. Functions may then be able to read the token file
    /// (--auth-file), TLS keys and other users' files
    #[arg(long, env = "RINGWISE_ALLOW_UNRESTRICTED")]
    allow_unrestricted: bool,
    /// If root starts the worker, slots run under a range of 65,536 user IDs. This option sets the first ID of that range
    /// [default: a range above 1000000000]
    #[arg(long, env = "RINGWISE_SLOT_USERS", value_name = "UID")]
    #[arg(default_value_t = 0, hide_default_value = true)]
    slot_users: u32,
}

/// `None` stands for `auto`.
#[derive(Clone, Copy)]
struct Slots(Option<u16>);

fn slots(text: &str) -> Result<Slots, String> {
    let count = text.parse().ok().filter(|count| (1..=SLOTS_MAX).contains(count));
    let is_valid = count.is_some() || text == "auto";
    is_valid
        .then_some(Slots(count))
        .ok_or_else(|| format!("expected `auto` or a number from 1 to {SLOTS_MAX}"))
}

#[derive(Clone)]
struct ServiceAddress {
    at: Address,
    is_tls: bool,
}

fn service(text: &str) -> Result<ServiceAddress, String> {
    let text = text.trim();
    match text.strip_prefix("tls://") {
        Some(rest) => values::address(rest).map(|at| ServiceAddress { at, is_tls: true }),
        None => address(text).map(|at| ServiceAddress { at, is_tls: false }),
    }
}

/// Parses a label. A label is the name of a queue, so the rules for queue names apply.
pub(super) fn label(text: &str) -> Result<String, String> {
    let text = text.trim();
    if (1..=LABEL_MAX).contains(&text.len()) && !text.contains(|c: char| c.is_whitespace() || c.is_control())
    {
        Ok(text.to_owned())
    } else {
        Err(format!("a label has 1 to {LABEL_MAX} bytes, without spaces or control characters"))
    }
}

/// Parses an address without TLS.
fn address(text: &str) -> Result<Address, String> {
    if let Some(path) = text.strip_prefix("unix:") {
        let path = path.strip_prefix("//").unwrap_or(path);
        return if path.is_empty() {
            Err("unix: needs a path".into())
        } else {
            Ok(Address::Unix(path.into()))
        };
    }
    values::address(text.strip_prefix("tcp://").unwrap_or(text)).map_err(|_| {
        format!(
            "{text:?} is neither tcp://HOST:PORT nor unix:PATH nor tls://HOST:PORT; \
             a worker connects to the --dispatch-port of `faas serve` or `faas dispatcher`"
        )
    })
}

impl Worker {
    pub(super) fn config(&self, directory: &Path) -> Result<Config, ExitError> {
        const MIB: u64 = 1024 * 1024;
        let text = |text: &String| -> Box<str> { text.as_str().into() };
        let inherited = std::env::var("PYTHONPATH").unwrap_or_default();
        let inherited = inherited.split(':').filter(|path| !path.is_empty()).map(str::to_owned);
        // Slots run in their own directories, so relative paths must be made absolute.
        let absolute_path = |path: String| {
            let whole = std::path::absolute(&path).unwrap_or_else(|_| PathBuf::from(&path));
            whole.display().to_string().into()
        };
        let sandbox = &self.sandbox;
        let keys = self.tls()?.as_ref().map(private_keys::paths_to_hide).unwrap_or_default();
        let hidden = self
            .auth_file
            .iter()
            .chain(&sandbox.hide)
            .chain(&sandbox.hide_whole)
            .chain(&keys)
            .map(|path| absolute_path(path.display().to_string()));
        Ok(Config {
            services: self.service.iter().map(|service| service.at.clone()).collect(),
            token: self.token()?,
            mode: if self.push { WorkerMode::Push } else { WorkerMode::Pull },
            labels: self.label.iter().map(text).collect(),
            pid: std::process::id(),
            slots: self.slots.0.unwrap_or(1),
            tasks_per_process_max: self.max_tasks_per_child,
            python: Interpreter {
                program: text(&self.python.python),
                preload: self.python.preload.iter().map(text).collect(),
                path: self.python.pythonpath.iter().cloned().chain(inherited).map(absolute_path).collect(),
            },
            sandbox: Sandbox {
                limits: SlotLimits {
                    memory: sandbox.slot_memory_mib.saturating_mul(MIB),
                    file_size: sandbox.slot_file_mib.saturating_mul(MIB),
                    cpu: sandbox.slot_cpu,
                    processes: sandbox.slot_processes,
                    output: sandbox.slot_output_kib.saturating_mul(1024),
                },
                is_networked: sandbox.allow_network,
                mounts: sandbox.mount.iter().map(|path| absolute_path(path.display().to_string())).collect(),
                hidden: hidden.collect(),
                is_unrestricted: sandbox.allow_unrestricted,
                user_base: sandbox.slot_users,
            },
            app: None,
            directory: directory.display().to_string().into(),
            files: Arc::new(WorkerFiles),
            data_bytes_max: sandbox.data_cache_mib.saturating_mul(MIB),
            on_ready: readiness::report,
            log_line: |line| logs::say(Level::Info, line),
            log_warning: |line| logs::say(Level::Warn, line),
        })
    }

    /// Returns the TLS settings for the connection to the service, or `None` for a plain connection.
    fn tls(&self) -> Result<Option<TlsConfig>, ExitError> {
        let mut config = TlsConfig::default();
        config.dial = Some(self.dial.config()?);
        let is_tls = self.service[0].is_tls;
        if !self.dial.is_given() && self.service.iter().any(|service| service.is_tls != is_tls) {
            return Err(ExitError::misuse(
                "either all addresses of the service must begin with tls://, or none",
            ));
        }
        Ok((is_tls || self.dial.is_given()).then_some(config))
    }

    fn token(&self) -> Result<Box<str>, ExitError> {
        let Some(path) = &self.auth_file else { return Ok(Box::default()) };
        Ok(cli::security::auth::first_credentials(path)?.token)
    }
}

/// Runs the worker until it receives SIGTERM.
pub(super) fn work(cli: &Worker) -> Result<(), ExitError> {
    logs::want(cli.log_level, cli.log_format);
    // This directory holds sockets and the files that functions write. If root starts the worker, slots run as other users, who
    // must be able to traverse this directory to reach their own subdirectories.
    let directory = TemporaryFolder::new("ringwise-worker-", 0o711)?;
    let mut config = cli.config(directory.path())?;
    make_data_folder(directory.path())?;
    // Fork before any thread is started.
    let supervisor = ProcessSupervisor::fork(1)?;
    doctor::before_start(1, 0)?;
    check_python(&config)?;
    if let Some(target) = &cli.app {
        app::configure(&mut config, target, cli)?;
    } else if cli.sandbox.hide_whole.is_empty() {
        // Only `faas serve` passes `--hide-whole`, and it has checked the sandbox itself.
        check_sandbox(config.clone(), directory.path())?;
    }
    // Without this call, each message from a slot would wake the worker, which would preempt that slot even if the slot has
    // more tasks to run. For short tasks, this preemption costs a quarter of the throughput.
    reactor::wake_without_preempting();
    run(cli, config, supervisor)
}

/// Checks the sandbox of the local workers, which get the arguments `words`, and directories beside `sibling`.
pub(super) fn check_local(words: &[Box<str>], sibling: &Path) -> Result<(), ExitError> {
    // Local workers do not inherit the service's environment.
    let command = Worker::augment_args(clap::Command::new("worker")).mut_args(|arg| arg.env(None));
    let parsed = command.try_get_matches_from(words.iter().map(|word| &**word));
    // A worker with invalid options exits, which the service logs and reports on its routes.
    let Ok(worker) = parsed.and_then(|matches| Worker::from_arg_matches(&matches)) else { return Ok(()) };
    if worker.app.is_some() {
        return Err(ExitError::misuse(
            "local workers cannot serve an application: use --mode push, and start `faas worker --app`",
        ));
    }
    worker.config(sibling).map_or(Ok(()), |config| check_sandbox(config, sibling))
}

/// Runs a trial task in a directory beside `sibling`. A worker whose slots cannot start would leave its tasks queued forever.
///
/// The trial starts Python once more, so it is skipped for the default sandbox, except in a container or a service, whose parent is PID 1.
fn check_sandbox(mut config: Config, sibling: &Path) -> Result<(), ExitError> {
    let parent = sibling.parent().unwrap_or(sibling);
    let is_default =
        parent == Path::new("/tmp") && config.token.is_empty() && config.sandbox.mounts.is_empty();
    // Imports can be slow, and can have effects.
    config.python.preload.clear();
    // Without Python, the worker exits and reports that.
    if (is_default && std::os::unix::process::parent_id() != 1) || check_python(&config).is_err() {
        return Ok(());
    }
    let mut run_trial = || {
        let folder =
            TemporaryFolder::within(parent, "ringwise-worker-", 0o711).map_err(|error| error.to_string())?;
        config.directory = folder.path().display().to_string().into();
        trial::run(&config)
    };
    run_trial().map(drop).map_err(|why| {
        let advice = if SocketAddr::from_pathname(worker::trial::launch(&config).0).is_err() {
            "; set TMPDIR to a shorter path"
        } else if Isolation::new(&[]).is_ok_and(|isolation| isolation.has_users()) && is_private(parent) {
            "; set TMPDIR to a directory that every user can reach"
        } else {
            ""
        };
        ExitError::machine(format!("functions cannot run in {}: {why}{advice}", parent.display()))
    })
}

/// Whether the permissions of `directory`, or of a directory above it, keep other users out.
fn is_private(directory: &Path) -> bool {
    let is_closed = |path: &Path| path.metadata().is_ok_and(|found| found.permissions().mode() & 0o001 == 0);
    directory.canonicalize().is_ok_and(|real| real.ancestors().any(is_closed))
}

/// Creates the directory for large arguments. Other users cannot list the directory, so a slot can read only the files whose
/// names it knows.
fn make_data_folder(directory: &Path) -> Result<(), ExitError> {
    let folder = directory.join("data");
    let created = std::fs::create_dir(&folder)
        .and_then(|()| std::fs::set_permissions(&folder, Permissions::from_mode(0o711)));
    created.map_err(|error| ExitError::machine(format!("cannot create {}: {error}", folder.display())))
}

fn run(cli: &Worker, config: Config, supervisor: ProcessSupervisor) -> Result<(), ExitError> {
    let slots = config.slots;
    let service = cli.service.iter().map(|service| service.at.to_string()).collect::<Vec<_>>().join(",");
    let mode = if cli.push { "push" } else { "pull" };
    let mut plan = RuntimeConfig::new("worker", config);
    plan.work.lowers_priority = false;
    if let Some(tls) = cli.tls()? {
        plan.listen.set_tls(tls_options::load(tls)?);
        plan.listen.encrypt_dials();
    }
    match &cli.cores {
        Some(cores) => {
            if let [cpu] = cores.0[..]
                && cpu > 1
            {
                let note = format!(
                    "using one core, on CPU {cpu}; --cores takes the number of a CPU, not a count: to run {cpu} tasks at once on any \
                     CPUs, use `faas worker {cpu}`"
                );
                logs::say(Level::Warn, &note);
            }
            plan.use_one_core(&cores.0, 0);
        }
        // Use the process ID to spread the workers of one machine over its cores.
        None => plan.use_one_core(&[], std::process::id() as usize),
    }
    plan.supervisor = Some(supervisor);
    plan.shutdown_timeout = cli.drain_timeout.unwrap_or(ENDLESS);
    plan.spin = Duration::from_micros(cli.spin_us);
    plan.warn = |sentence| logs::say(Level::Warn, sentence);
    plan.limits.output_max = 256 * 1024 * 1024;
    let pid = std::process::id();
    readiness::announce_after(
        2,
        format!("READY worker mode={mode} slots={slots} service={service} pid={pid}"),
    );
    plan.on_ready = Box::new(readiness::report);
    reactor::run::<worker::Worker>(plan)?;
    logs::say(Level::Info, "drained");
    Ok(())
}

/// A Python script that checks the interpreter's version and imports the comma-separated modules in its first argument. Further
/// arguments are added to `sys.path`.
const CHECK_SCRIPT: &str = "import sys
if sys.version_info < (3, 8):
    sys.exit('Python %s is too old: 3.8 is the oldest that can run slots' % sys.version.split()[0])
sys.path[:0] = sys.argv[2:]
for name in sys.argv[1].split(','):
    try:
        __import__(name)
    except ModuleNotFoundError as error:
        if error.name != 'ringwise':  # The zygote provides this package.
            raise
";

/// Checks that the configured Python can run slots, so that a wrong interpreter is reported at startup.
pub(super) fn check_python(config: &Config) -> Result<(), ExitError> {
    let mut names = vec!["sys".to_owned()];
    names.extend(config.python.preload.iter().map(ToString::to_string));
    let mut command = Command::new(&*config.python.program);
    command.args(["-c", CHECK_SCRIPT, &names.join(",")]).args(config.python.path.iter().map(|path| &**path));
    let output = command.stdin(Stdio::null()).output().map_err(|error| {
        ExitError::machine(format!("cannot start --python {}: {error}", config.python.program))
    })?;
    if output.status.success() {
        return Ok(());
    }
    let stderr = String::from_utf8_lossy(&output.stderr);
    let last = stderr.lines().last().unwrap_or("it printed no error");
    Err(ExitError::machine(format!("--python {} cannot run slots: {last}", config.python.program)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn directory_below_a_private_one_is_private() {
        let outer = tempfile::tempdir_in("/tmp").expect("the directory is writable");
        let inner = outer.path().join("inner");
        std::fs::create_dir(&inner).expect("the path is unused");
        let set_mode = |path, mode| {
            std::fs::set_permissions(path, Permissions::from_mode(mode)).expect("the path exists")
        };
        set_mode(&*inner, 0o755);
        for (mode, expected) in [(0o700, true), (0o711, false)] {
            set_mode(outer.path(), mode);
            assert_eq!(is_private(&inner), expected, "{mode:o}");
        }
    }

    #[test]
    fn parses_service_addresses() {
        let ip = Address::Ip("127.0.0.1:5555".parse().expect("the address is valid"));
        assert_eq!(address("tcp://127.0.0.1:5555"), Ok(ip.clone()));
        assert_eq!(address("127.0.0.1:5555"), Ok(ip));
        assert_eq!(address("tcp://host:1"), Ok(Address::Name("host".into(), 1)));
        assert_eq!(address("unix:/run/faas-0"), Ok(Address::Unix("/run/faas-0".into())));
        assert_eq!(address("unix:///run/faas-0"), Ok(Address::Unix("/run/faas-0".into())));
        for wrong in ["", "tcp://", "host", ":5555", "tcp://host:0", "tcp://host:99999", "unix:"] {
            assert!(address(wrong).is_err(), "{wrong}");
        }
    }
}
