//! `scheduler cron` runs a single node for one crontab, as the main program of a container.
//!
//! The crontab is stored under a fixed name and without a host label, so a new container continues the schedules on its volume.

use crate::commands::{FollowedCrontab, Server};
use crate::single::{self, Serve};
use crate::{CLIENT_PORT, node};
use clap::Args;
use cli::process::logs::{self, Format, Level};
use cli::process::temporary::TemporaryFolder;
use cli::security::tls_options::DialOptions;
use nix::sys::signal::{SigSet, Signal};
use reactor::{ExitError, fatal};
use scheduler::NodeKind;
use scheduler::cron::{AtShutdown, Foreground, LineStyle};
use std::fs::{File, TryLockError};
use std::io;
use std::net::{Ipv4Addr, TcpListener};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};

static IS_LOADED: AtomicBool = AtomicBool::new(false);

#[derive(Args)]
pub(super) struct Cron {
    /// The crontab, in the syntax of supercronic. Changes take effect without a restart
    file: PathBuf,
    /// Check the crontab, list its jobs, and exit
    #[arg(long)]
    test: bool,
    /// Start a job even if its previous run has not ended
    #[arg(long, env = "RINGWISE_OVERLAPPING")]
    overlapping: bool,
    /// Print the output of the jobs without their names
    #[arg(long, env = "RINGWISE_PASSTHROUGH_LOGS")]
    passthrough_logs: bool,
    /// Forward SIGTERM to the running jobs at once, instead of letting them finish within --drain-timeout
    #[arg(long, env = "RINGWISE_SIGNAL_JOBS")]
    signal_jobs: bool,
    /// Let running jobs finish after SIGTERM. This is the default
    #[arg(long, env = "RINGWISE_FINISH_JOBS", conflicts_with = "signal_jobs")]
    finish_jobs: bool,
    #[command(flatten)]
    serve: Serve,
}

pub(super) fn run(args: Cron) -> Result<(), ExitError> {
    let mut serve = args.serve;
    logs::want(serve.common.log_level, serve.common.log_format);
    // Scripts send this signal to make supercronic reload its file.
    let _ = SigSet::from(Signal::SIGUSR2).thread_block();
    // PID 1 leaves this signal blocked. Until the node starts, there is nothing to drain.
    let quit = SigSet::from(Signal::SIGQUIT);
    let _ = quit.thread_unblock();
    let crontab = FollowedCrontab::open(args.file, args.overlapping, serve.common.shutdown_timeout())?;
    if args.test {
        crontab.listing().for_each(|line| logs::print(&line));
        return Ok(());
    }
    check_options(&serve)?;
    let temporary;
    let data = if let Some(data) = &serve.common.data {
        data
    } else {
        logs::say(Level::Info, "the history ends with this process; to keep it, set --data to a volume");
        temporary = TemporaryFolder::new("ringwise-cron-", 0o700)?;
        serve.common.data.insert(temporary.path().join("data"))
    };
    let _lock =
        lock(data).map_err(|why| ExitError::unreadable(format!("--data {}: {why}", data.display())))?;
    choose_addresses(&mut serve);
    let style = match serve.common.log_format {
        _ if args.passthrough_logs => LineStyle::Raw,
        Format::Text => LineStyle::Named,
        Format::Json => LineStyle::Json,
    };
    let at_shutdown = if args.signal_jobs { AtShutdown::Terminate } else { AtShutdown::Wait };
    let mut options = single::node_options(serve)?;
    let foreground =
        Foreground { is_loaded: || IS_LOADED.load(SeqCst), problem: FollowedCrontab::problem, style };
    options.foreground = Some((foreground, at_shutdown));
    let server = Server::new(
        options.cluster[0].http.to_string(),
        options.work.auth_file.clone(),
        DialOptions::default(),
    );
    let _ = quit.thread_block();
    node::run_with(&options, NodeKind::Server, move |ready| {
        // SIGQUIT is the stop signal of base images such as nginx and php-fpm.
        std::thread::spawn(move || quit.wait().map(|_| reactor::terminate()));
        std::thread::spawn(move || {
            let on_loaded = || {
                logs::announce(&ready);
                IS_LOADED.store(true, SeqCst);
            };
            crontab.follow(&server, on_loaded).unwrap_or_else(|error| fatal::exit(error));
        });
    })
}

fn check_options(serve: &Serve) -> Result<(), ExitError> {
    if serve.work.tls.has_tls() {
        return Err(ExitError::misuse(
            "`scheduler cron` does not serve TLS: remove --tls-cert, or use `scheduler serve`",
        ));
    }
    if serve.work.auth_file.is_some() && !serve.work.allow_unrestricted {
        return Err(ExitError::misuse(
            "`scheduler cron` does not isolate jobs, so --auth-file needs --allow-unrestricted",
        ));
    }
    Ok(())
}

/// Waits until no other `scheduler cron` uses the directory. A rolling update starts the new container before it stops the old one.
fn lock(data: &Path) -> io::Result<File> {
    reactor::create_private_folder(data)?;
    let file = File::create(data.join("cron.lock"))?;
    if let Err(TryLockError::WouldBlock) = file.try_lock() {
        logs::say(
            Level::Info,
            &format!("waiting for the other `scheduler cron` that uses {}", data.display()),
        );
        file.lock()?;
    }
    Ok(file)
}

/// The jobs need no port, so neither the image's `RINGWISE_LISTEN` nor another program on the default port may prevent the start.
fn choose_addresses(serve: &mut Serve) {
    let common = &mut serve.common;
    if common.main_address().is_unspecified() && serve.work.auth_file.is_none() && !common.insecure_open {
        logs::say(Level::Info, "without --auth-file, the page and the API listen only on 127.0.0.1");
        common.set_addresses([Ipv4Addr::LOCALHOST.into()]);
    }
    if CLIENT_PORT.parse() == Ok(serve.port)
        && TcpListener::bind((common.main_address(), serve.port)).is_err()
    {
        logs::say(
            Level::Warn,
            &format!("port {CLIENT_PORT} is in use, so commands need the address in the READY line"),
        );
        serve.port = 0;
    }
    serve.link_port.get_or_insert(0);
}
