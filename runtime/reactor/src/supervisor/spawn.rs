//! Starts a child in the supervisor. The child gets its own process group, default signal handling, and the CPU
//! affinity and resource limits that the server had at startup. It inherits no descriptors except its standard streams.
//! Only async-signal-safe calls are allowed between fork and exec, so all allocation happens beforehand.

use super::accounts::{Account, own_user};
use super::descriptors;
use super::exec::Exec;
use super::hidden_paths::HiddenPaths;
use super::isolation::{
    Isolation, chown_pipes, prepare_folder, remove_folder, world_accessible_path, write_files,
};
use super::memory::MemoryLimit;
use super::process_tree;
use crate::driver;
use crate::syscall::{check, limit_of};
use machine::{ChildId, Command, Limit, PipeKind, PrivateDirectory};
use std::ffi::{CString, OsString};
use std::io::{self, PipeReader};
use std::os::fd::{AsRawFd, OwnedFd};
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::FileTypeExt as _;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Stdio;

/// The highest signal number. The kernel's signal set is eight bytes long.
const SIGNAL_MAX: libc::c_int = 64;

/// Defaults for children, captured when the server started.
#[derive(Debug)]
pub(super) struct ChildDefaults {
    env: Vec<(&'static str, OsString)>,
    /// The path of this program. A child that runs it, such as a node or a worker, inherits the choice of the I/O driver.
    own_program: Option<PathBuf>,
    files: libc::rlimit,
    /// The PATH for children that run under their own user IDs.
    open_path: OsString,
    isolation: Isolation,
    isolated: u32,
}

impl ChildDefaults {
    /// Captures the defaults. Call this before the server changes its environment or limits.
    pub(super) fn of_this_process(isolation: Isolation) -> io::Result<Self> {
        let names = ["PATH", "HOME", "LANG"];
        let env = names.into_iter().filter_map(|name| Some((name, std::env::var_os(name)?))).collect();
        let path = std::env::var_os("PATH").unwrap_or_default();
        let open_path = if isolation.has_users() { world_accessible_path(&path) } else { path };
        let own_program = std::env::current_exe().ok();
        Ok(Self {
            env,
            own_program,
            files: limit_of(libc::RLIMIT_NOFILE)?,
            open_path,
            isolation,
            isolated: 0,
        })
    }
}

#[derive(Debug)]
pub(super) struct Child {
    /// The supervisor's direct child, whose exit is reported.
    pub(super) pid: libc::pid_t,
    /// The PID of the child's program. It differs from `pid` if the child is isolated. In that case, `pid` is the *watcher*, an
    /// intermediate process at the root of the child's [process tree](process_tree).
    pub(super) program: libc::pid_t,
    pub(super) memory: Option<MemoryLimit>,
    /// Our ends of the child's pipes, in the order of [`PIPE_KINDS`](super::protocol::PIPE_KINDS).
    pub(super) pipes: Vec<(PipeKind, OwnedFd)>,
    /// The child's private directory, to be removed when it exits.
    pub(super) folder: Option<PathBuf>,
}

/// Starts a child. On failure, returns the error text for `Unstarted`. The call blocks until the fork and exec are
/// done, which takes about half a millisecond.
pub(super) fn spawn(id: ChildId, command: &Command, defaults: &mut ChildDefaults) -> Result<Child, String> {
    if let (PrivateDirectory::Discard, Some(dir)) = (command.sandbox.directory, command.dir.as_deref()) {
        remove_folder(Path::new(dir));
        return Err(format!("{dir} has been discarded"));
    }
    // Check the directory first. Otherwise a missing directory would produce the same error as a missing program.
    let is_temporary =
        command.limits.contains(&Limit::Isolated) && command.sandbox.directory == PrivateDirectory::Temporary;
    if let Some(dir) = command.dir.as_deref().filter(|_| !is_temporary)
        && !Path::new(dir).is_dir()
    {
        return Err(format!("cannot start {}: there is no directory {dir}", command.program));
    }
    let place = Place::new(id, command, defaults)?;
    let own = place.dir.clone().filter(|_| is_temporary);
    let has_own_user = place.user.is_some();
    let memory = MemoryLimit::of(command, id);
    let started = prepare(command, defaults, place, memory.as_ref()).and_then(|(mut prepared, program)| {
        let (pid, pipes) = take_pipes(prepared.spawn()?)?;
        Ok((pid, program.map_or(Ok(pid), process_tree::program_id)?, pipes))
    });
    match started {
        Ok((pid, program, pipes)) => Ok(Child { pid, program, memory, pipes, folder: own }),
        Err(error) => {
            own.as_deref().map(remove_folder);
            let is_closed = has_own_user && error.kind() == io::ErrorKind::PermissionDenied;
            let why = if is_closed { "; it runs as a separate user, which lacks permission" } else { "" };
            let user = user_name(command).map(|name| format!(" as the user {name}"));
            let advice = match error.raw_os_error().filter(|_| user.is_some()) {
                Some(libc::EPERM) => {
                    "; changing users needs root, or the capabilities CAP_SETUID, CAP_SETGID and CAP_KILL"
                }
                Some(libc::EACCES) => {
                    "; that user cannot enter the working directory, or finds no such program that it may run"
                }
                _ => why,
            };
            Err(format!("cannot start {}{}: {error}{advice}", command.program, user.unwrap_or_default()))
        }
    }
}

fn user_name(command: &Command) -> Option<&str> {
    command.user.as_ref().map(|user| &*user.name)
}

/// A child's working directory, user and sandbox.
struct Place {
    dir: Option<PathBuf>,
    /// The user ID that the sandbox gives to the child.
    user: Option<u32>,
    /// The user that the command names.
    account: Option<Account>,
    isolation: Option<Isolation>,
}

impl Place {
    fn new(id: ChildId, command: &Command, defaults: &mut ChildDefaults) -> Result<Self, String> {
        let dir = command.dir.as_deref().map(PathBuf::from);
        let is_isolated = command.limits.contains(&Limit::Isolated);
        let find = if is_isolated && own_user() == 0 { Account::find_any } else { Account::find };
        let account = user_name(command).map(find).transpose();
        let account = account.map_err(|error| format!("cannot start {}: {error}", command.program))?;
        if !is_isolated {
            return Ok(Self { dir, user: None, account, isolation: None });
        }
        let isolation = Some(defaults.isolation.clone());
        if let (PrivateDirectory::Prepared { owner }, Some(own)) = (command.sandbox.directory, &dir) {
            let user = owner.filter(|user| defaults.isolation.prepared_users().contains(user));
            if user.is_some() != defaults.isolation.has_users() || own.is_symlink() || account.is_some() {
                return Err(format!("{} has not been prepared for a child", own.display()));
            }
            write_files(own, &command.sandbox.files, user)
                .map_err(|error| format!("cannot write the program to {}: {error}", own.display()))?;
            return Ok(Self { dir, user, account, isolation });
        }
        let user = defaults.isolation.user(defaults.isolated).filter(|_| account.is_none());
        defaults.isolated = defaults.isolated.wrapping_add(1);
        let owner = user.or(account.as_ref().map(|account| account.user).filter(|_| own_user() == 0));
        let above = dir.unwrap_or_else(std::env::temp_dir);
        let own = prepare_folder(&above, id.0, &command.sandbox.files, owner)
            .map_err(|error| format!("cannot create a working directory in {}: {error}", above.display()))?;
        Ok(Self { dir: Some(own), user, account, isolation })
    }
}

/// Builds the command. For an isolated child, also returns the pipe on which the watcher sends the program's PID.
fn prepare(
    command: &Command,
    defaults: &ChildDefaults,
    place: Place,
    memory: Option<&MemoryLimit>,
) -> io::Result<(std::process::Command, Option<PipeReader>)> {
    let mut prepared = std::process::Command::new(&*command.program);
    prepared.args(command.args.iter().map(|arg| argument(arg, command, &place))).env_clear();
    prepared.envs(defaults.env.iter().map(|(name, value)| (name, value)));
    if defaults.own_program.as_deref() == Some(Path::new(&*command.program)) {
        prepared.envs(std::env::var_os(driver::VARIABLE).map(|choice| (driver::VARIABLE, choice)));
    }
    let user = user_name(command);
    let has_tree = place.isolation.is_some();
    if let Some(dir) = place.dir.as_ref().filter(|_| user.is_none() || has_tree) {
        prepared.current_dir(dir);
        if has_tree {
            prepared.env("TMPDIR", dir);
        }
        if place.user.is_some() {
            prepared.env("HOME", dir).env("PATH", &defaults.open_path);
        }
    }
    if let Some((name, account)) = user.zip(place.account.as_ref()) {
        prepared.env("HOME", &account.home).env("USER", name).env("LOGNAME", name);
    }
    prepared.envs(command.env.iter().map(|(name, value)| (&**name, &**value)));
    if has_tree && command.variable("TMPDIR") == Some("") {
        prepared.env_remove("TMPDIR");
    }
    let stream = |kind| if command.pipes.contains(&kind) { Stdio::piped() } else { Stdio::null() };
    prepared.stdin(stream(PipeKind::Input)).stdout(stream(PipeKind::Output)).stderr(stream(PipeKind::Error));
    if command.limits.contains(&Limit::StandardError) {
        // The supervisor has kept the server's standard error open. Unlike a pipe to the server, that stream survives a
        // hot upgrade.
        if !command.pipes.contains(&PipeKind::Output) {
            prepared.stdout(io::stderr());
        }
        if !command.pipes.contains(&PipeKind::Error) {
            prepared.stderr(Stdio::inherit());
        }
    }
    if let Some(path) = command.user.as_ref().and_then(|user| user.output.as_deref()) {
        // The FIFO is also opened for reading, so that the child never gets SIGPIPE.
        let fifo = std::fs::File::options().read(true).write(true).open(path)?;
        if !fifo.metadata()?.file_type().is_fifo() {
            return Err(io::Error::other(format!("{path} is not a FIFO")));
        }
        prepared.stdout(fifo.try_clone()?).stderr(fifo);
    }
    // Only the other user may be able to enter its directory.
    let directory = command
        .sandbox
        .working_directory
        .as_deref()
        .or(user.filter(|_| !has_tree).and(command.dir.as_deref()));
    // System accounts often have no home. Only root could do harm in `/`.
    let is_homeless = |account: &Account| account.user != 0 && !Path::new(&account.home).is_dir();
    let has_no_home = command.variable("HOME").is_none() && place.account.as_ref().is_some_and(is_homeless);
    let directory = directory.map(|path| if path == "~" && has_no_home { "/" } else { path });
    let directory = directory.map(|path| expand(path, &prepared)).transpose()?;
    let group = memory.map_or(Ok(None), MemoryLimit::open_group)?;
    let limits = limits_for(command, defaults)?;
    let hidden = HiddenPaths::find(&command.sandbox.hidden).filter(|_| !has_tree && user.is_none());
    let supervisor = std::process::id().cast_signed();
    let begin = move |parent| {
        if let Some(group) = &group {
            // SAFETY: the kernel reads one byte of a constant. Writing "0" adds the calling process to the group.
            check(unsafe { libc::write(group.as_raw_fd(), c"0".as_ptr().cast(), 1) } as libc::c_int)?;
        }
        // Enter the sandbox before `become_child` sets PR_SET_PDEATHSIG, because changing the user clears that setting.
        place.isolation.as_ref().map_or(Ok(()), |isolation| isolation.enter(place.user))?;
        hidden.as_ref().map_or(Ok(()), HiddenPaths::enter)?;
        if let Some(account) = &place.account {
            if has_tree && own_user() == 0 {
                chown_pipes(account.user)?;
            }
            account.enter()?;
        }
        // Change the directory inside the sandbox, so that the child cannot start in a hidden directory.
        if let Some(directory) = &directory {
            // SAFETY: the kernel reads a string that outlives the call.
            check(unsafe { libc::chdir(directory.as_ptr()) })?;
        }
        become_child(parent, &limits)
    };
    if !has_tree {
        // SAFETY: the closure runs between fork and exec, and makes only plain system calls on prepared values.
        unsafe { prepared.process_group(0).pre_exec(move || begin(supervisor)) };
        return Ok((prepared, None));
    }
    let (program, (reader, writer)) = (Exec::of(&prepared)?, io::pipe()?);
    let leaves_rest = command.sandbox.leaves_descendants;
    // SAFETY: as above. The forked process is single-threaded, and has all signals blocked because it inherits the
    // supervisor's mask. `begin` resets all handlers before it unblocks signals.
    unsafe {
        prepared.pre_exec(move || {
            process_tree::become_watcher(supervisor, &program, leaves_rest, &begin, &writer)
        })
    };
    Ok((prepared, Some(reader)))
}

/// Returns an argument in the form that the child receives. An argument `./NAME` may refer to a file that the
/// supervisor has written to the child's private directory. If the child starts in a different directory, such an
/// argument is replaced with the file's absolute path.
fn argument(word: &str, command: &Command, place: &Place) -> OsString {
    let is_written = |name: &str| command.sandbox.files.iter().any(|(file, _)| **file == *name);
    match (word.strip_prefix("./"), &place.dir) {
        (Some(name), Some(dir)) if is_written(name) && command.sandbox.working_directory.is_some() => {
            dir.join(name).into()
        }
        _ => word.into(),
    }
}

/// Replaces a leading `~` with the child's `HOME`, and checks that the directory exists.
fn expand(directory: &str, prepared: &std::process::Command) -> io::Result<CString> {
    let home = prepared.get_envs().find(|(name, _)| *name == "HOME").and_then(|(_, value)| value);
    let path = match (Path::new(directory).strip_prefix("~"), home) {
        (Ok(rest), Some(home)) => Path::new(home).join(rest),
        (Ok(_), None) => {
            return Err(io::Error::other(format!("the directory {directory} needs HOME, which is not set")));
        }
        (Err(_), _) => directory.into(),
    };
    if !path.is_dir() {
        return Err(io::Error::other(format!("there is no directory {}", path.display())));
    }
    Ok(CString::new(path.as_os_str().as_bytes())?)
}

/// Resets signals and applies limits in the child before `exec`.
fn become_child(parent: libc::pid_t, limits: &[(libc::__rlimit_resource_t, libc::rlimit)]) -> io::Result<()> {
    // An all-zero kernel `sigaction` selects the default action with no flags or mask. The C library reserves two
    // signals for itself and refuses to change their actions. This process may have inherited those signals as ignored,
    // so they must be reset too, which requires the raw system call.
    let default = [0_u64; 4];
    // SAFETY: these system calls are async-signal-safe, and their pointers refer to locals that outlive them. The calls
    // for SIGKILL and SIGSTOP fail harmlessly.
    unsafe {
        for signal in 1..=SIGNAL_MAX {
            libc::syscall(libc::SYS_rt_sigaction, signal, default.as_ptr(), std::ptr::null::<u64>(), 8_usize);
        }
        let mut none: libc::sigset_t = std::mem::zeroed();
        libc::sigemptyset(&raw mut none);
        check(libc::sigprocmask(libc::SIG_SETMASK, &raw const none, std::ptr::null_mut()))?;
        // Kill the child if its parent dies. Strictly, the kernel tracks the thread that created the child, not the
        // whole parent process. That makes no difference here, because the parent is single-threaded.
        check(libc::prctl(libc::PR_SET_PDEATHSIG, libc::SIGKILL))?;
        if libc::getppid() != parent {
            return Err(io::Error::from_raw_os_error(libc::ESRCH));
        }
        // Our own descriptors are close-on-exec already, but a module of the user database may have opened others.
        descriptors::close_on_exec(3..=u32::MAX);
        for (resource, bound) in limits {
            check(libc::setrlimit(*resource, bound))?;
        }
    }
    Ok(())
}

/// Returns the limits to set, in order. The first entry restores the limit on open files that the server had at
/// startup, before the server raised that limit. The command's own limits follow.
fn limits_for(
    command: &Command,
    defaults: &ChildDefaults,
) -> io::Result<Vec<(libc::__rlimit_resource_t, libc::rlimit)>> {
    let mut limits = vec![(libc::RLIMIT_NOFILE, defaults.files)];
    for limit in &command.limits {
        // At the soft CPU limit the child gets SIGXCPU, so its exit status shows the reason. If it catches that signal,
        // it gets SIGKILL a second later.
        let (resource, bound, grace) = match *limit {
            Limit::Memory(bytes) => (libc::RLIMIT_AS, bytes, 0),
            Limit::Cpu(time) => (libc::RLIMIT_CPU, time.as_secs().max(1), 1),
            Limit::Files(count) => (libc::RLIMIT_NOFILE, count, 0),
            Limit::FileSize(bytes) => (libc::RLIMIT_FSIZE, bytes, 0),
            Limit::Processes(count) => (libc::RLIMIT_NPROC, count, 0),
            Limit::ResidentMemory(_) | Limit::Isolated | Limit::StandardError => continue,
        };
        let most = limit_of(resource)?.rlim_max;
        let bound =
            libc::rlimit { rlim_cur: bound.min(most), rlim_max: bound.saturating_add(grace).min(most) };
        limits.push((resource, bound));
    }
    Ok(limits)
}

fn take_pipes(mut child: std::process::Child) -> io::Result<(libc::pid_t, Vec<(PipeKind, OwnedFd)>)> {
    let streams = [
        (PipeKind::Input, child.stdin.take().map(OwnedFd::from)),
        (PipeKind::Output, child.stdout.take().map(OwnedFd::from)),
        (PipeKind::Error, child.stderr.take().map(OwnedFd::from)),
    ];
    let mut pipes = Vec::new();
    for (kind, end) in streams {
        let Some(end) = end else { continue };
        // A new pipe has no other flags to preserve. Each end has its own flags, so the child's end still blocks.
        // SAFETY: we own the descriptor, and `F_SETFL` takes only an integer.
        check(unsafe { libc::fcntl(end.as_raw_fd(), libc::F_SETFL, libc::O_NONBLOCK) })?;
        pipes.push((kind, end));
    }
    Ok((child.id().cast_signed(), pipes))
}
