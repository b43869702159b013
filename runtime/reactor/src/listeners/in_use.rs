//! Decides how long to wait for an address that is in use.
//!
//! A killed process keeps its listening sockets while the kernel frees its memory, and its io_uring keeps them for a short while after
//! the process has exited. A successor must wait for those sockets. Waiting for the sockets of a live process only delays the error.

use std::fs::{self, File};
use std::io::{self, BufRead as _, BufReader};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

/// How long to retry an address, unless a live process is known to hold it.
const RETRY_FOR: Duration = Duration::from_secs(2);
/// How long to retry an address that a live process holds. That process may have just received SIGTERM. And if two processes claim a
/// port at the same moment, both may fail at first.
const RETRY_LIVE_FOR: Duration = Duration::from_millis(200);
const RETRY_EVERY: Duration = Duration::from_millis(20);
/// The state of a listening socket in `/proc/net/tcp`.
const LISTENING: &str = "0A";

/// Calls `bind` until the address is free. After [`RETRY_LIVE_FOR`], it calls `is_holder_live` once. If the result is true, it makes only
/// one more attempt. Otherwise it retries for [`RETRY_FOR`].
pub(super) fn retry_while_in_use<T>(
    mut bind: impl FnMut() -> io::Result<T>,
    is_holder_live: impl FnOnce() -> bool,
) -> io::Result<T> {
    match retry_until(Instant::now() + RETRY_LIVE_FOR, &mut bind) {
        Err(error) if error.kind() == io::ErrorKind::AddrInUse => {
            if is_holder_live() {
                bind()
            } else {
                retry_until(Instant::now() + RETRY_FOR, bind)
            }
        }
        result => result,
    }
}

fn retry_until<T>(until: Instant, mut bind: impl FnMut() -> io::Result<T>) -> io::Result<T> {
    loop {
        match bind() {
            Err(error) if error.kind() == io::ErrorKind::AddrInUse && Instant::now() < until => {
                std::thread::sleep(RETRY_EVERY);
            }
            result => return result,
        }
    }
}

/// Blocks while the sockets of a killed process may be listening at a TCP port, but for at most two seconds.
pub fn wait_for_dead_listeners(port: u16) {
    let until = Instant::now() + RETRY_FOR;
    while !has_live_listener(port) && !listeners_at(port).is_empty() && Instant::now() < until {
        std::thread::sleep(RETRY_EVERY);
    }
}

/// Returns whether sockets listen at a TCP port, and none of them can belong to a killed predecessor. The result is false if `/proc`
/// does not show the holder, for example because it runs in another container.
pub(super) fn has_live_listener(port: u16) -> bool {
    let listeners = listeners_at(port);
    // SAFETY: `geteuid` has no preconditions.
    let own_user = unsafe { libc::geteuid() };
    // Only root can read the descriptors of another user's process. We assume that such a process is not our predecessor.
    let inspectable = listeners.iter().filter(|listener| own_user == 0 || listener.user == own_user);
    let mut unexplained: Vec<&Path> = inspectable.map(|listener| &*listener.link).collect();
    let processes = std::iter::once("/proc/self".into()).chain(entries(Path::new("/proc")));
    let processes = processes.filter(|process| is_live(process));
    let mut links =
        processes.flat_map(|process| entries(&process.join("fd"))).filter_map(|fd| fs::read_link(fd).ok());
    while !unexplained.is_empty() {
        let Some(link) = links.next() else { return false };
        unexplained.retain(|wanted| *wanted != link);
    }
    !listeners.is_empty()
}

struct Listener {
    user: u32,
    /// The target of the links in `/proc/PID/fd` that refer to the socket.
    link: PathBuf,
}

fn listeners_at(port: u16) -> Vec<Listener> {
    let suffix = format!(":{port:04X}");
    let parse = |line: String| {
        let words: Vec<&str> = line.split_whitespace().collect();
        let [_, address, _, _, _, _, _, user, _, inode, ..] = words[..] else { return None };
        let listener = Listener { user: user.parse().ok()?, link: format!("socket:[{inode}]").into() };
        address.ends_with(&suffix).then_some(listener)
    };
    // A table has a heading, then the listening sockets, and then all connections, which may be very many.
    let listening = |table| {
        let lines = BufReader::new(table).lines().map_while(Result::ok).skip(1);
        lines.take_while(|line| line.split_whitespace().nth(3) == Some(LISTENING))
    };
    let tables = ["/proc/self/net/tcp", "/proc/self/net/tcp6"].into_iter().flat_map(File::open);
    tables.flat_map(listening).filter_map(parse).collect()
}

fn entries(directory: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    fs::read_dir(directory).into_iter().flatten().flatten().map(|entry| entry.path())
}

fn is_live(process: &Path) -> bool {
    fs::read_to_string(process.join("status")).is_ok_and(|status| is_live_status(&status))
}

/// Returns whether `/proc/PID/status` describes a process that still has its memory and has not been sent SIGKILL.
fn is_live_status(status: &str) -> bool {
    let field = |name| status.lines().find_map(|line| line.strip_prefix(name));
    let pending = field("ShdPnd:").and_then(|mask| u64::from_str_radix(mask.trim(), 16).ok());
    field("VmSize:").is_some() && pending.is_some_and(|mask| mask & (1 << (libc::SIGKILL - 1)) == 0)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::cell::Cell;
    use std::net::TcpListener;
    use std::os::fd::AsRawFd as _;

    /// Returns the number of attempts after the check of the holder. The second of those attempts would succeed.
    fn attempts_after_check(is_holder_live: bool) -> usize {
        let attempts = Cell::new(None);
        let bind = || {
            attempts.set(attempts.get().map(|count| count + 1));
            if attempts.get() == Some(2) { Ok(()) } else { Err(io::ErrorKind::AddrInUse.into()) }
        };
        let result = retry_while_in_use(bind, || {
            attempts.set(Some(0));
            is_holder_live
        });
        assert_eq!(result.is_err(), is_holder_live);
        attempts.get().unwrap()
    }

    #[test]
    fn retries_end_early_only_for_a_live_holder() {
        assert_eq!(attempts_after_check(true), 1);
        assert_eq!(attempts_after_check(false), 2);
    }

    #[test]
    fn listener_that_only_an_io_uring_holds_is_not_live() {
        if crate::io_uring::Uring::for_test().is_none() {
            return;
        }
        for address in ["127.0.0.1:0", "[::1]:0"] {
            let listener = TcpListener::bind(address).unwrap();
            let at = listener.local_addr().unwrap();
            assert!(has_live_listener(at.port()));
            let ring = ::io_uring::IoUring::new(2).unwrap();
            ring.submitter().register_files(&[listener.as_raw_fd()]).unwrap();
            drop(listener);
            // A process that a parallel test spawns holds a copy of the descriptor until its `exec`.
            assert!((0..1000).any(|_| !has_live_listener(at.port())));
            assert_eq!(TcpListener::bind(at).unwrap_err().kind(), io::ErrorKind::AddrInUse);
        }
    }

    #[test]
    fn killed_or_exiting_process_is_not_live() {
        assert!(is_live_status("VmSize:\t8 kB\nShdPnd:\t0000000000004000\n"));
        assert!(!is_live_status("VmSize:\t8 kB\nShdPnd:\t0000000000000100\n"));
        assert!(!is_live_status("ShdPnd:\t0000000000000000\n"));
    }
}
