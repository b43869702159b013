//! Runs the test binary as a real server on the reactor.

use crate::stand::{self, Stand};
use reactor::{ListenAddresses, RuntimeConfig, fatal};
use std::io::{BufRead as _, BufReader};
use std::net::SocketAddr;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

/// The timeout of every wait for the real server.
pub(crate) const DEADLINE: Duration = Duration::from_secs(20);

/// The number of cores of the real server.
const CORES: usize = 2;

/// A server process, which is killed when this value is dropped.
pub(crate) struct Server {
    process: Child,
    pub(crate) address: SocketAddr,
}

impl Server {
    pub(crate) fn start() -> Self {
        Self::start_with(&[])
    }

    /// Starts a server with the default timeouts, which do not expire even on a busy machine.
    pub(crate) fn patient() -> Self {
        Self::start_with(&[stand::PATIENT])
    }

    fn start_with(args: &[&str]) -> Self {
        let program = std::env::current_exe().expect("the path of the test binary");
        let mut command = Command::new(program);
        let mut process =
            command.arg("serve").args(args).stdout(Stdio::piped()).spawn().expect("the server starts");
        let mut line = String::new();
        let output = process.stdout.take().expect("stdout is piped");
        BufReader::new(output).read_line(&mut line).expect("the server prints its address");
        let address = line.trim().parse().expect("an address");
        Self { process, address }
    }

    /// Sends SIGTERM and returns whether the server exited successfully.
    pub(crate) fn stop(mut self) -> bool {
        let killed = Command::new("kill").arg(self.process.id().to_string()).status();
        assert!(killed.is_ok_and(|status| status.success()), "failed to send SIGTERM to the server");
        self.process.wait().is_ok_and(|status| status.success())
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        // Errors mean that the process has already exited.
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

/// Runs the server in this process, and prints its address when it is ready.
pub(crate) fn serve(limits: web::Limits) -> ! {
    let addresses = ListenAddresses::default();
    let address = addresses.reserve(([127, 0, 0, 1], 0).into()).unwrap_or_else(|fatal| fatal::exit(fatal));
    let mut config = RuntimeConfig::new("stand", stand::Config { listen: address, limits });
    config.cores = reactor::allowed_cores().into_iter().take(CORES).collect();
    config.listen = addresses;
    config.on_ready = Box::new(move || println!("{address}"));
    match reactor::run::<Stand>(config) {
        Ok(_) => std::process::exit(0),
        Err(fatal) => fatal::exit(fatal),
    }
}
