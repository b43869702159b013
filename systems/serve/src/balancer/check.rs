//! `balancer check FILE` reports whether `balancer serve --config FILE` would start, and what it would run. It opens no
//! port or log and starts no process, so it is safe to use while a balancer is running.

use super::options::{Action, Cli, Serve};
use crate::logs::{self, Level};
use crate::ports::{Ports, no_port};
use crate::{options, values};
use balancer::Config;
use balancer::config::Driver;
use machine::Address;
use reactor::ExitError;
use std::ffi::OsString;
use std::net::SocketAddr;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

/// Prints a summary of the configuration. Problems that may be temporary, such as a host name that does not resolve, cause only
/// a warning.
///
/// # Errors
/// Fails with exit status 2 and the error that `serve` would report. The message includes the offending line number, if it is
/// known.
pub(super) fn run(file: &Path) -> Result<(), ExitError> {
    let summary = read(file).and_then(|args| {
        logs::want(args.common.log_level, args.common.log_format);
        let config = check(&args)?;
        Ok(summary(&args, &config))
    });
    summary.map(|summary| logs::print(&format!("{summary}\n"))).map_err(|why| options::placed(file, why))
}

fn read(file: &Path) -> Result<Serve, ExitError> {
    let mut named = OsString::from("--config=");
    named.push(file);
    let words: [OsString; 3] = ["balancer".into(), "serve".into(), named];
    match options::parse_words::<Cli>(&words)?.what {
        Action::Serve(args) => Ok(*args),
        Action::Replica(_) | Action::Sweep(_) | Action::Check { .. } | Action::Doctor(_) => {
            unreachable!("the subcommand is `serve`")
        }
    }
}

fn check(args: &Serve) -> Result<Config, ExitError> {
    let common = &args.common;
    args.check_guard()?;
    let port = Ports::new(common).secure(&args.tls, args.tls_config()?, args.port.0)?.ok_or_else(no_port)?;
    let traffic = SocketAddr::new(common.listen, port);
    let admin = SocketAddr::new(args.admin_listen, args.admin_port);
    if args.tls.tls_port == Some(args.admin_port) && args.admin_port > 0 {
        return Err(ExitError::misuse(format!("--tls-port and --admin-port are both {}", args.admin_port)));
    }
    if traffic == admin && port > 0 {
        return Err(ExitError::misuse(format!("--port and --admin-port are both {traffic}")));
    }
    let config = args.settings(traffic, admin, reactor::core_count(&common.cores()))?.config;
    match &config.driver {
        Driver::Process { command, .. } => find_program(&command[0])?,
        Driver::Static(addresses) => addresses.iter().for_each(look_up),
        Driver::Docker(_) => {
            if let Err(why) = args.replica.engine.sweep().find_engine() {
                logs::say(Level::Warn, &why.sentence);
            }
        }
    }
    match &args.log.access_log {
        Some(named) if named != "-" => find_folder(named)?,
        Some(_) | None => {}
    }
    Ok(config)
}

/// Checks that the program of `--replica-command` exists and is executable. A name without a slash is looked up in `PATH`.
fn find_program(program: &str) -> Result<(), ExitError> {
    let is_executable = |path: PathBuf| {
        path.metadata().is_ok_and(|metadata| metadata.is_file() && metadata.permissions().mode() & 0o111 != 0)
    };
    let path = std::env::var_os("PATH").unwrap_or_default();
    let (exists, place) = match program.contains('/') {
        true => (is_executable(program.into()), ""),
        false => (std::env::split_paths(&path).any(|folder| is_executable(folder.join(program))), " in PATH"),
    };
    let sentence = || format!("--replica-command names {program}, and there is no such program{place}");
    exists.then_some(()).ok_or_else(|| ExitError::misuse(sentence()))
}

/// Warns if a host name does not resolve. This is not an error, because the balancer resolves names periodically.
fn look_up(address: &Address) {
    if let Address::Name(name, _) = address
        && let Err(why) = values::host(name)
    {
        logs::say(Level::Warn, &format!("--replica-address {name}: {why}"));
    }
}

fn find_folder(log: &str) -> Result<(), ExitError> {
    let folder = match Path::new(log).parent() {
        Some(folder) if folder.as_os_str().is_empty() => Path::new("."),
        Some(folder) => folder,
        None => Path::new("/"),
    };
    let why = match (folder.is_dir(), Path::new(log).is_dir()) {
        (true, false) => return Ok(()),
        (true, true) => "it is a folder".to_owned(),
        (false, _) => format!("there is no folder {}", folder.display()),
    };
    Err(ExitError::misuse(format!("--access-log {log}: {why}")))
}

/// Returns a line such as "3 replicas running `gunicorn ...`, clients at 127.0.0.1:8000, admin page at 127.0.0.1:5001".
fn summary(args: &Serve, config: &Config) -> String {
    let counted = |count: usize| format!("{count} replica{}", if count == 1 { "" } else { "s" });
    let replicas = match (&config.driver, &args.replica.replica_command) {
        (Driver::Process { .. }, Some(command)) => {
            format!("{} running `{command}`", counted(config.replicas))
        }
        (Driver::Process { .. }, None) => format!("{} running the built-in demo", counted(config.replicas)),
        (Driver::Docker(docker), _) => {
            format!("{} in containers of {}", counted(config.replicas), docker.image)
        }
        (Driver::Static(addresses), _) => {
            let named: Vec<&str> = args.addresses().collect();
            format!("{} at {}", counted(addresses.len()), named.join(", "))
        }
    };
    let second_port =
        args.tls.tls_port.filter(|port| args.port.0.is_some_and(|main| main == 0 || main != *port));
    let (scheme, second) = match second_port {
        Some(port) => ("", format!(" and https://{}", SocketAddr::new(args.common.listen, port))),
        None => (if args.tls.has_tls() { "https://" } else { "" }, String::new()),
    };
    format!(
        "{replicas}, clients at {scheme}{}{second}, admin page at {scheme}{}",
        config.traffic, config.admin
    )
}
