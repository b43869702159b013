//! `balancer check FILE`: whether `balancer serve --config FILE` would start, and what would run. It opens no port and no
//! log and starts nothing, so it can be asked beside a balancer that runs.

use super::options::{Action, Cli, Serve};
use crate::logs::{self, Level};
use crate::{options, values};
use balancer::Config;
use balancer::config::Driver;
use machine::Address;
use reactor::ExitError;
use std::ffi::OsString;
use std::net::SocketAddr;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

/// Prints what would run. What may be otherwise when it starts, such as a name that does not resolve, is a warning.
///
/// # Errors
/// Status 2, with the sentence that `serve` would end with, and the line that it is about where that is known.
pub(super) fn run(file: &Path) -> Result<(), ExitError> {
    let summary = read(file).and_then(|asked| {
        logs::want(asked.common.log_level, asked.common.log_format);
        let config = check(&asked)?;
        Ok(summary(&asked, &config))
    });
    summary.map(|summary| logs::print(&format!("{summary}\n"))).map_err(|why| options::placed(file, why))
}

fn read(file: &Path) -> Result<Serve, ExitError> {
    let mut named = OsString::from("--config=");
    named.push(file);
    let typed: [OsString; 3] = ["balancer".into(), "serve".into(), named];
    match options::parse_words::<Cli>(&typed)?.what {
        Action::Serve(asked) => Ok(*asked),
        Action::Replica(_) | Action::Sweep(_) | Action::Check { .. } | Action::Doctor => {
            unreachable!("serve was typed")
        }
    }
}

fn check(asked: &Serve) -> Result<Config, ExitError> {
    let common = &asked.common;
    asked.check_guard()?;
    let traffic = SocketAddr::new(common.listen, asked.port);
    let operators = SocketAddr::new(asked.admin_listen, asked.admin_port);
    if traffic == operators && asked.port > 0 {
        return Err(ExitError::misuse(format!("--port and --admin-port are both {traffic}")));
    }
    let config = asked.settings(traffic, operators, reactor::core_count(&common.cores()))?.config;
    match &config.driver {
        Driver::Process { command, .. } => find_program(&command[0])?,
        Driver::Static(addresses) => addresses.iter().for_each(look_up),
        Driver::Docker(_) => {
            if let Err(why) = asked.replica.engine.sweep().find_engine() {
                logs::say(Level::Warn, &why.sentence);
            }
        }
    }
    match &asked.log.access_log {
        Some(named) if named != "-" => find_folder(named)?,
        Some(_) | None => {}
    }
    Ok(config)
}

/// Whether a program is there and may be run; a name without a slash is looked up in PATH.
fn find_program(program: &str) -> Result<(), ExitError> {
    let may_run = |path: PathBuf| {
        path.metadata().is_ok_and(|about| about.is_file() && about.permissions().mode() & 0o111 != 0)
    };
    let path = std::env::var_os("PATH").unwrap_or_default();
    let (is_there, place) = match program.contains('/') {
        true => (may_run(program.into()), ""),
        false => (std::env::split_paths(&path).any(|folder| may_run(folder.join(program))), " in PATH"),
    };
    let sentence = || format!("--replica-command names {program}, and there is no such program{place}");
    is_there.then_some(()).ok_or_else(|| ExitError::misuse(sentence()))
}

/// Names are looked up again while the balancer serves, so one that has no address now may have one then.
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

/// Such as "3 replicas by `gunicorn ...`, clients at 127.0.0.1:8000, operators at 127.0.0.1:5001".
fn summary(asked: &Serve, config: &Config) -> String {
    let counted = |count: usize| format!("{count} replica{}", if count == 1 { "" } else { "s" });
    let replicas = match (&config.driver, &asked.replica.replica_command) {
        (Driver::Process { .. }, Some(command)) => format!("{} by `{command}`", counted(config.replicas)),
        (Driver::Process { .. }, None) if config.replicas == 1 => "1 replica that says hello".to_owned(),
        (Driver::Process { .. }, None) => format!("{} that say hello", counted(config.replicas)),
        (Driver::Docker(docker), _) => {
            format!("{} in containers of {}", counted(config.replicas), docker.image)
        }
        (Driver::Static(addresses), _) => {
            let named: Vec<&str> = asked.addresses().collect();
            format!("{} at {}", counted(addresses.len()), named.join(", "))
        }
    };
    let clients = SocketAddr::new(asked.common.listen, asked.port);
    let operators = SocketAddr::new(asked.admin_listen, asked.admin_port);
    format!("{replicas}, clients at {clients}, operators at {operators}")
}
