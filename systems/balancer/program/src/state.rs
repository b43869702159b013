//! The state directory. Each part of it is created when it is first needed, and only its owner can access it.
//!
//! | path | content |
//! |---|---|
//! | `apps/NAME.json` | the deployed versions and the replica count of an application |
//! | `logs/NAME.log`, `logs/NAME.old` | the recent output of its replicas |
//! | `run` | it exists once a balancer with applications has started |
//! | `run/ID.out`, `run/ID.sock` | the FIFO and the Unix socket of a process |
//! | `lock` | nothing; the running balancer holds a lock on it |
//! | `admin-url` | the admin port, if the configuration file does not determine it |

mod capture;
mod output_log;
mod spare_space;
mod user_sockets;

use super::options::Serve;
use super::secrets;
use balancer::{Config, History, Host, Key, LogSink, Output, OutputQuery, ReplicaConfig, Run};
use capture::Capture;
use cli::options;
use cli::process::logs::{self, Level};
use reactor::{ExitError, create_private_folder};
use serde::{Deserialize, Serialize};
use std::fs::{self, File, TryLockError};
use std::io::{self, ErrorKind, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Once, OnceLock};
use tempfile::NamedTempFile;

/// If descriptors or memory are short, the files of a replica are prepared again this many times before it starts without them.
const PREPARE_RETRIES_MAX: u32 = 30;
const PREPARE_RETRY_INTERVAL: std::time::Duration = std::time::Duration::from_millis(100);

/// The version of the format of `apps/NAME.json`.
const FORMAT: u32 = 1;

/// The maximum length of the socket directory's path, in bytes. A Unix socket's path is limited to 107 bytes, and `/ID.sock` must
/// still fit after the directory.
const SOCKET_DIRECTORY_MAX: usize = 91;

#[derive(Serialize, Deserialize)]
struct Saved<T> {
    format: u32,
    history: T,
}

impl Serve {
    /// Whether a balancer with applications has started with this state directory before. A missing file or Docker Engine is then
    /// probably late, and not a mistake in the configuration.
    pub(super) fn has_served(&self) -> bool {
        self.sections.is_some()
            && self.state_directory().is_ok_and(|directory| directory.join("run").is_dir())
    }

    /// Returns the state directory without creating it. By default, each configuration file has a directory of its own.
    pub(super) fn state_directory(&self) -> Result<PathBuf, ExitError> {
        let unknown = || {
            ExitError::misuse("there is no default directory for the balancer's state: set --state-directory")
        };
        if let Some(given) = self.state_directory.as_ref().or(self.common.data.as_ref()) {
            return std::path::absolute(given).map_err(|_| unknown());
        }
        let variable = |name| std::env::var_os(name).filter(|value| !value.is_empty());
        let base = match variable("STATE_DIRECTORY") {
            Some(list) => std::env::split_paths(&list).next(),
            None if rustix::process::geteuid().is_root() && variable("XDG_STATE_HOME").is_none() => {
                Some("/var/lib/ringwise/balancer".into())
            }
            None => options::usual_data("balancer"),
        };
        let name =
            self.common.config.as_deref().map_or_else(|| format!("port-{}", self.admin_port), directory_name);
        base.and_then(|base| std::path::absolute(base.join(name)).ok()).ok_or_else(unknown)
    }
}

/// Returns a name such as `balancer-1f0c93ab` for a configuration file. Symbolic links are not resolved, because deploy tools and
/// Kubernetes point the same link at a new file for each release. The name must stay the same, or the balancer would lose its
/// state.
fn directory_name(file: &Path) -> String {
    let mut path = PathBuf::new();
    for part in &std::path::absolute(file).unwrap_or_else(|_| file.to_owned()) {
        if part == ".." {
            path.pop();
        } else {
            path.push(part);
        }
    }
    let hash = Key::of_text(path.as_os_str().as_encoded_bytes()).hash as u32;
    format!("{:.16}-{hash:08x}", file.file_stem().unwrap_or_default().to_string_lossy())
}

/// Provides access to the state directory. If no directory is configured and there is no default, only the operations that need
/// the directory fail.
#[derive(Debug)]
pub(super) struct State {
    directory: Result<PathBuf, String>,
    capture: Option<Arc<Capture>>,
    capture_warning: Once,
    lock: OnceLock<File>,
}

impl State {
    pub(super) fn new(args: &Serve) -> Arc<Self> {
        let directory = args.state_directory().map_err(|error| error.sentence);
        let capture = directory.as_ref().ok().map(|directory| Capture::new(directory.join("logs")));
        Arc::new(Self { directory, capture, capture_warning: Once::new(), lock: OnceLock::new() })
    }

    fn path(&self, name: &str) -> Result<PathBuf, String> {
        self.directory.clone().map(|directory| directory.join(name))
    }

    /// Fails if another balancer uses the directory. The lock is shared once it is taken, so that the new process of a hot upgrade can
    /// hold it too. A directory that cannot be written needs no lock.
    pub(super) fn lock(&self, is_successor: bool) -> Result<(), ExitError> {
        let Ok(directory) = &self.directory else { return Ok(()) };
        let open = |()| File::options().append(true).create(true).mode(0o600).open(directory.join("lock"));
        let Some(file) =
            create_private_folder(directory).and_then(open).ok().filter(|_| self.lock.get().is_none())
        else {
            return Ok(());
        };
        if !is_successor && matches!(file.try_lock(), Err(TryLockError::WouldBlock)) {
            return Err(ExitError::misuse(format!(
                "another balancer uses the state directory {}: stop it, or give this one its own --state-directory",
                directory.display()
            )));
        }
        // Only a file system without locks makes this fail.
        let _ = self.lock.get_or_init(|| file).lock_shared();
        Ok(())
    }

    /// Fails if no application can start, because each lacks a writable directory for its sockets.
    pub(super) fn check_writable(&self, config: &Config) -> Result<(), ExitError> {
        let apps: Vec<&Config> = match &config.applications {
            Some(apps) => apps.iter().map(|app| -> &Config { &app.config }).collect(),
            None => vec![config],
        };
        let problems: Vec<String> = apps.iter().filter_map(|app| self.socket_problem(app)).collect();
        if let Some(problem) = problems.first().filter(|_| problems.len() == apps.len()) {
            return Err(ExitError::machine(problem.clone()));
        }
        Ok(())
    }

    pub(super) fn socket_problem(&self, app: &Config) -> Option<String> {
        let own = self.path("run").ok().filter(|_| app.replicas.driver.has_sockets())?;
        let of_users = app.lifecycle.user.as_ref().and(self.user_sockets());
        [(Some(own), "--state-directory"), (of_users, "RUNTIME_DIRECTORY")].into_iter().find_map(
            |(path, setting)| {
                let existing = path.as_ref()?.ancestors().find(|directory| directory.exists())?;
                let error = rustix::fs::access(existing, rustix::fs::Access::WRITE_OK).err()?;
                Some(format!(
                    "cannot create a {{socket}} in {}: {error}; set {setting} to a writable directory",
                    path?.display()
                ))
            },
        )
    }

    pub(super) fn user_sockets(&self) -> Option<PathBuf> {
        self.directory.as_deref().ok().map(user_sockets::parent)
    }

    pub(super) fn socket_directory(&self) -> Result<Box<str>, ExitError> {
        let path = self.path("run").map_err(ExitError::misuse)?;
        path.to_str().filter(|path| path.len() <= SOCKET_DIRECTORY_MAX).map(Into::into).ok_or_else(|| {
            ExitError::misuse(format!(
                "{} is too long for {{socket}}: set a shorter --state-directory",
                path.display()
            ))
        })
    }

    /// Returns the saved versions of an application. An unreadable file is an error. The operator may have rolled the application
    /// back, and starting the version in the configuration file instead would undo that rollback.
    pub(super) fn load(&self, app: &str) -> Result<Option<History>, ExitError> {
        let Some(path) = self.path(&format!("apps/{app}.json")).ok().filter(|path| path.exists()) else {
            return Ok(None);
        };
        let read = || -> io::Result<History> {
            match serde_json::from_slice(&fs::read(&path)?)? {
                Saved { format: FORMAT, history } => Ok(serde_json::from_value(history)?),
                Saved { format, .. } => {
                    Err(io::Error::other(format!("format {format} needs a newer release")))
                }
            }
        };
        read().map(Some).map_err(|why| {
            ExitError::unreadable(format!(
                "cannot read {}: {why}; remove the file to start {app} as it is configured",
                path.display()
            ))
        })
    }

    /// Replaces a file atomically and durably, with mode 0600. `None` removes the file.
    fn replace(&self, name: &str, bytes: Option<&[u8]>) -> Result<(), String> {
        let path = self.path(name)?;
        let parent = path.parent().unwrap_or(&path);
        let write = || -> io::Result<()> {
            let created = parent.ancestors().take_while(|directory| !directory.exists()).count();
            match bytes {
                Some(bytes) => {
                    create_private_folder(parent)?;
                    let mut file = NamedTempFile::new_in(parent)?;
                    file.write_all(bytes)?;
                    file.as_file().sync_all()?;
                    file.persist(&path)?;
                }
                None if path.exists() => fs::remove_file(&path)?,
                None => return Ok(()),
            }
            parent.ancestors().take(created + 1).try_for_each(|directory| File::open(directory)?.sync_all())
        };
        write().map_err(|error| format!("cannot write {}: {error}; see --state-directory", path.display()))
    }

    /// Makes [`Serve::has_served`] true, unless the directory cannot be written.
    pub(super) fn record_start(&self) {
        if let Ok(directory) = self.path("run") {
            let _ = create_private_folder(&directory);
        }
    }

    pub(super) fn admin_url(&self) -> Option<String> {
        fs::read_to_string(self.path("admin-url").ok()?).ok()
    }

    pub(super) fn set_admin_url(&self, url: Option<&str>) {
        if let (Err(why), Some(_)) = (self.replace("admin-url", url.map(str::as_bytes)), url) {
            logs::say(Level::Warn, &why);
        }
    }

    /// Returns a sink that stores the lines of the applications' containers, and passes all lines on to `echo`.
    pub(super) fn container_sink(&self, echo: LogSink) -> LogSink {
        let Some(capture) = self.capture.clone() else { return echo };
        LogSink(Arc::new(move |lines| {
            capture.queue_container_lines(lines);
            (echo.0)(lines);
        }))
    }

    /// Starts storing the output of containers. Call it after the runtime has blocked signals.
    pub(super) fn follow_containers(&self, network: &str) {
        if let Some(capture) = &self.capture {
            capture.follow_containers(network.to_owned());
        }
    }

    fn prepare(&self, run: &Run) -> io::Result<Option<Box<str>>> {
        let directory = self.path("run").map_err(io::Error::other)?;
        create_private_folder(&directory)?;
        if !run.is_adopted {
            // A balancer that was killed may have left files with the same id.
            self.remove_files(run.id);
        }
        if let Some((parent, user)) = self.user_sockets().zip(run.socket_user.as_deref()) {
            user_sockets::create(&parent, user)?;
        }
        let Some(capture) = self.capture.as_ref().filter(|_| !run.app.is_empty()) else { return Ok(None) };
        if !Path::new("/bin/sh").exists() {
            return Err(io::Error::new(ErrorKind::NotFound, "there is no /bin/sh"));
        }
        let fifo = directory.join(format!("{}.out", run.id));
        capture.follow_process(run, &fifo)?;
        Ok(fifo.to_str().map(Into::into))
    }

    fn remove_files(&self, id: u32) {
        for path in ["out", "sock"].iter().flat_map(|extension| self.path(&format!("run/{id}.{extension}"))) {
            // Most processes have no socket, and some remove their socket themselves, so the file may not exist.
            let _ = fs::remove_file(path);
        }
        self.user_sockets().iter().for_each(|parent| user_sockets::remove(parent, id));
    }
}

impl Host for State {
    fn save(&self, app: &str, history: &History) -> Result<(), String> {
        let bytes = serde_json::to_vec_pretty(&Saved { format: FORMAT, history });
        self.replace(&format!("apps/{app}.json"), Some(&bytes.map_err(|error| error.to_string())?))
    }

    fn open_run(&self, run: &Run) -> Option<Box<str>> {
        let mut prepared = self.prepare(run);
        // Meanwhile the replica's health checks notice the shortage, and the cores close idle connections.
        for _ in 0..PREPARE_RETRIES_MAX {
            if !prepared.as_ref().is_err_and(machine::shortage::is_shortage) {
                break;
            }
            std::thread::sleep(PREPARE_RETRY_INTERVAL);
            prepared = self.prepare(run);
        }
        prepared.unwrap_or_else(|error| {
            let message =
                format!("`balancer logs` and {{socket}} are unavailable: {error}; see --state-directory");
            self.capture_warning.call_once(|| logs::say(Level::Warn, &message));
            None
        })
    }

    fn hidden_paths(&self, process: &ReplicaConfig) -> Vec<Box<str>> {
        secrets::hidden_from(process)
    }

    fn close_run(&self, id: u32) {
        self.remove_files(id);
        if let Some(capture) = &self.capture {
            capture.finish_process(id);
        }
    }

    /// The state directory comes first, because `/tmp` is often in memory.
    fn temporary_file(&self) -> io::Result<File> {
        let directory = || self.path("").map_err(io::Error::other);
        directory().and_then(tempfile::tempfile_in).or_else(|_| tempfile::tempfile()).or_else(|_| {
            create_private_folder(&directory()?)?;
            tempfile::tempfile_in(directory()?)
        })
    }

    fn check_spare_space(&self, file: &File, used: u64) -> io::Result<()> {
        spare_space::check(file, used)
    }

    fn output(&self, app: &str, query: &OutputQuery) -> Output {
        self.capture.as_ref().map(|capture| capture.log.read(app, query)).unwrap_or_default()
    }
}
