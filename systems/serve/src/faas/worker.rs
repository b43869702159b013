//! `faas worker`: the program that runs functions.

mod files;

use crate::doctor;
use crate::logs::{self, Level};
use crate::temporary::TemporaryFolder;
use crate::values::{self, Cores};
use clap::{ArgGroup, Args};
use faas::dispatch::WorkerMode;
use faas::python;
use faas::worker::{self, Config, SlotLimits};
use files::WorkerFiles;
use machine::Address;
use reactor::{ExitError, ProcessSupervisor, RuntimeConfig};
use std::fs::Permissions;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::time::Duration;

/// The most slots of one worker: each is two processes, and a connection.
const SLOTS_MAX: i64 = 1024;

/// What a worker can be told.
#[derive(Args)]
#[command(group(ArgGroup::new("mode").args(["pull", "push"])))]
pub struct Worker {
    /// Request tasks from the service when a slot is free (the default)
    #[arg(long)]
    pull: bool,
    /// Let the service send tasks
    #[arg(long)]
    push: bool,
    /// Number of concurrent tasks, each in its own process
    #[arg(default_value_t = 1, value_parser = clap::value_parser!(u16).range(1..=SLOTS_MAX))]
    slots: u16,
    /// Address of the service: tcp://HOST:PORT or unix:PATH
    #[arg(default_value = "tcp://127.0.0.1:5555", value_parser = address)]
    service: Address,
    #[command(flatten)]
    pub(super) python: Python,
    #[command(flatten)]
    jail: SandboxLimits,
    /// CPU for the worker process, as the kernel numbers it; slots run on any CPU
    #[arg(long, env = "RINGWISE_CORES", value_parser = values::cores)]
    cores: Option<Cores>,
    /// File of tokens; the worker authenticates to the service with the first
    #[arg(long, env = "RINGWISE_AUTH_FILE", value_name = "FILE")]
    auth_file: Option<PathBuf>,
    /// Configuration file. It can set any option, by its name without the leading dashes
    #[arg(long, env = "RINGWISE_CONFIG", value_name = "FILE.toml")]
    config: Option<PathBuf>,
    /// Verbosity of the log on standard error
    #[arg(long, env = "RINGWISE_LOG_LEVEL", default_value = "info")]
    log_level: logs::Level,
    /// Format of the log on standard error
    #[arg(long, env = "RINGWISE_LOG_FORMAT", default_value = "text")]
    log_format: logs::Format,
    /// How long running tasks may take to finish after SIGTERM
    #[arg(long, env = "RINGWISE_DRAIN_TIMEOUT", default_value = "10s", value_parser = values::span)]
    drain_timeout: Duration,
    /// Time that the idle worker polls for work before it sleeps, in microseconds
    #[arg(long, env = "RINGWISE_SPIN_US", default_value_t = 0)]
    spin_us: u64,
}

/// The options that choose a worker's Python and its modules.
#[derive(Args)]
pub struct Python {
    /// Python interpreter that runs functions, 3.8 or newer. Functions pickled by value need the version that pickled
    /// them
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

/// What functions may use. Where a number is 0 there is no bound.
#[derive(Args)]
struct SandboxLimits {
    /// Limit on the writable memory of each process, in MiB
    #[arg(long, env = "RINGWISE_SLOT_MEMORY_MIB", default_value_t = 2048)]
    slot_memory_mib: u64,
    /// File size limit, in MiB
    #[arg(long, env = "RINGWISE_SLOT_FILE_MIB", default_value_t = 1024)]
    slot_file_mib: u64,
    /// CPU time limit of a process for one task
    #[arg(long, env = "RINGWISE_SLOT_CPU", default_value = "5m", value_parser = values::span)]
    slot_cpu: Duration,
    /// Limit on the processes and threads of a slot
    #[arg(long, env = "RINGWISE_SLOT_PROCESSES", default_value_t = 64)]
    slot_processes: u64,
    /// Limit on a task's printed output, in KiB
    #[arg(long, env = "RINGWISE_SLOT_OUTPUT_KIB", default_value_t = 16 * 1024)]
    slot_output_kib: u64,
    /// Size of the file cache that keeps large arguments for later tasks, in MiB. It is in the temporary directory
    /// (TMPDIR)
    #[arg(long, env = "RINGWISE_DATA_CACHE_MIB", default_value_t = 4096)]
    data_cache_mib: u64,
    /// Directories that functions may read. For several, repeat the option or separate them with colons
    #[arg(long, env = "RINGWISE_MOUNT", value_delimiter = ':', value_name = "DIR")]
    mount: Vec<PathBuf>,
    /// Let functions use the network
    #[arg(long, env = "RINGWISE_ALLOW_NETWORK")]
    allow_network: bool,
    /// Files and directories to hide from functions, in addition to --auth-file. For several, repeat the option or
    /// separate them with colons
    #[arg(long, env = "RINGWISE_HIDE", value_delimiter = ':', value_name = "PATH")]
    hide: Vec<PathBuf>,
    /// One more such place, in whose name colons are colons
    #[arg(long, hide = true, value_name = "PLACE")]
    hide_whole: Vec<PathBuf>,
    /// Run functions even if they could read the tokens, or all files
    #[arg(long, env = "RINGWISE_ALLOW_UNRESTRICTED")]
    allow_unrestricted: bool,
    /// First of the 65,536 user IDs for slots, when root starts the worker [default: a range above 1000000000]
    #[arg(long, env = "RINGWISE_SLOT_USERS", value_name = "UID")]
    #[arg(default_value_t = 0, hide_default_value = true)]
    slot_users: u32,
}

/// Where the service is, as it is typed.
fn address(text: &str) -> Result<Address, String> {
    if let Some(path) = text.strip_prefix("unix:") {
        let path = path.strip_prefix("//").unwrap_or(path);
        return if path.is_empty() {
            Err("unix: needs a path".into())
        } else {
            Ok(Address::Unix(path.into()))
        };
    }
    values::address(text.strip_prefix("tcp://").unwrap_or(text))
        .map_err(|_| format!("{text:?} is neither tcp://HOST:PORT nor unix:PATH"))
}

impl Worker {
    pub(super) fn config(&self, directory: &Path) -> Result<Config, ExitError> {
        const MIB: u64 = 1024 * 1024;
        let text = |text: &String| -> Box<str> { text.as_str().into() };
        let inherited = std::env::var("PYTHONPATH").unwrap_or_default();
        let inherited = inherited.split(':').filter(|place| !place.is_empty()).map(str::to_owned);
        // Slots run in directories of their own, so what is relative to ours is said in full.
        let place = |place: String| {
            let whole = std::path::absolute(&place).unwrap_or_else(|_| PathBuf::from(&place));
            whole.display().to_string().into()
        };
        let jail = &self.jail;
        let hidden = self
            .auth_file
            .iter()
            .chain(&jail.hide)
            .chain(&jail.hide_whole)
            .map(|path| place(path.display().to_string()));
        Ok(Config {
            mode: if self.push { WorkerMode::Push } else { WorkerMode::Pull },
            slots: self.slots,
            service: self.service.clone(),
            token: self.token()?,
            python: self.python.python.as_str().into(),
            preload: self.python.preload.iter().map(text).collect(),
            pythonpath: self.python.pythonpath.iter().cloned().chain(inherited).map(place).collect(),
            directory: directory.display().to_string().into(),
            files: Arc::new(WorkerFiles),
            data_bytes_max: jail.data_cache_mib.saturating_mul(MIB),
            slot_limits: SlotLimits {
                memory: jail.slot_memory_mib.saturating_mul(MIB),
                file_size: jail.slot_file_mib.saturating_mul(MIB),
                cpu: jail.slot_cpu,
                processes: jail.slot_processes,
                output: jail.slot_output_kib.saturating_mul(1024),
            },
            is_networked: jail.allow_network,
            mounts: jail.mount.iter().map(|path| place(path.display().to_string())).collect(),
            hidden: hidden.collect(),
            is_unrestricted: jail.allow_unrestricted,
            user_base: jail.slot_users,
            pid: std::process::id(),
            log_line: |line| logs::say(Level::Info, line),
        })
    }

    fn token(&self) -> Result<Box<str>, ExitError> {
        let Some(path) = &self.auth_file else { return Ok(Box::default()) };
        Ok(crate::auth::first_credentials(path)?.token)
    }
}

/// Works until it is told to stop.
pub fn work(asked: &Worker) -> Result<(), ExitError> {
    logs::want(asked.log_level, asked.log_format);
    // For sockets and for what functions write. Slots are other users where root runs the worker: they pass through to
    // their own.
    let directory = TemporaryFolder::new("ringwise-worker-", 0o711)?;
    let config = asked.config(directory.path())?;
    make_data_folder(directory.path())?;
    // Before there is a thread.
    let keeper = ProcessSupervisor::fork(1)?;
    doctor::before_start(1, 0)?;
    look_at_python(&config)?;
    // Else each report interrupts the slot that has sent it and has more tasks: a quarter of the rate of short ones.
    reactor::wake_without_preempting();
    run(asked, config, keeper)
}

/// Makes the folder for large arguments. Who knows the name of one may read it, and nobody sees the names.
fn make_data_folder(directory: &Path) -> Result<(), ExitError> {
    let folder = directory.join("data");
    let made = std::fs::create_dir(&folder)
        .and_then(|()| std::fs::set_permissions(&folder, Permissions::from_mode(0o711)));
    made.map_err(|error| ExitError::machine(format!("cannot make {}: {error}", folder.display())))
}

fn run(asked: &Worker, config: Config, keeper: ProcessSupervisor) -> Result<(), ExitError> {
    let (slots, service) = (config.slots, config.service.clone());
    let mode = if config.mode == WorkerMode::Push { "push" } else { "pull" };
    let mut plan = RuntimeConfig::new("worker", config);
    match &asked.cores {
        Some(cores) => plan.use_one_core(&cores.0, 0),
        // Workers of one machine spread over its cores.
        None => plan.use_one_core(&[], std::process::id() as usize),
    }
    plan.supervisor = Some(keeper);
    plan.shutdown_timeout = asked.drain_timeout;
    plan.spin = Duration::from_micros(asked.spin_us);
    plan.warn = |sentence| logs::say(Level::Warn, sentence);
    plan.limits.output_max = 256 * 1024 * 1024;
    plan.on_ready = Box::new(move || {
        let pid = std::process::id();
        let ready = format!("READY worker mode={mode} slots={slots} service={service} pid={pid}");
        logs::ready(&ready);
    });
    reactor::run::<worker::Worker>(plan)?;
    logs::say(Level::Info, "drained");
    Ok(())
}

/// Asks a Python for its version, and imports what is named in the first argument from the places in the others.
const LOOK: &str = "import sys
if sys.version_info < (3, 8):
    sys.exit('Python %s is too old: 3.8 is the oldest that can run slots' % sys.version.split()[0])
sys.path[:0] = sys.argv[2:]
for name in sys.argv[1].split(','):
    __import__(name)
";

/// Whether the Python that was named can do the work; an operator wants to know that before anything else.
pub(super) fn look_at_python(config: &Config) -> Result<(), ExitError> {
    let mut names = vec!["sys".to_owned()];
    names.extend(config.preload.iter().map(ToString::to_string));
    let mut command = Command::new(&*config.python);
    command.args(["-c", LOOK, &names.join(",")]).args(config.pythonpath.iter().map(|place| &**place));
    let output = command
        .stdin(Stdio::null())
        .output()
        .map_err(|error| ExitError::machine(format!("cannot start --python {}: {error}", config.python)))?;
    if output.status.success() {
        return Ok(());
    }
    let said = String::from_utf8_lossy(&output.stderr);
    let last = said.lines().last().unwrap_or("it says nothing");
    Err(ExitError::machine(format!("--python {} cannot run slots: {last}", config.python)))
}

/// The Python side must fit into one variable of a program's environment.
const _: () = assert!(python::SOURCE.len() < 120 * 1024);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_service_is_named_by_its_address() {
        let ip = Address::Ip("127.0.0.1:5555".parse().expect("it is one"));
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
