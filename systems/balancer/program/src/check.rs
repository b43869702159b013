//! `balancer check FILE` reports whether `balancer serve --config FILE` would start, and what it would run. It opens no
//! port or log and starts no process, so it is safe to use while a balancer is running.

use super::command_options::CheckOptions;
use super::directory_warnings::DirectorySearch;
use super::options::{Action, Cli, Serve};
use super::state::State;
use super::{guard_warnings, nginx_warnings};
use balancer::{Config, Driver, Handling, validate_password_file};
use cli::network::ports::no_port;
use cli::options;
use cli::options::environment::conceal;
use cli::options::values;
use cli::process::logs::{self, Level};
use cli::security::tls_options;
use machine::{Address, Signal};
use reactor::ExitError;
use std::collections::BTreeSet;
use std::ffi::{OsStr, OsString};
use std::net::SocketAddr;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use web::encoding::Encodings;
use wire::Outcome;
use wire::http::RequestReader;

/// Prints a summary of the configuration. Problems that may be temporary, such as a host name that does not resolve, cause only
/// a warning.
///
/// # Errors
/// Fails with exit status 2 and the error that `serve` would report. The message includes the offending line number, if it is
/// known.
pub(super) fn run(options: &CheckOptions) -> Result<(), ExitError> {
    let file = options.file.as_ref().or(options.named_file.as_ref()).expect("clap requires a file");
    let checked = read(Some(file)).and_then(Serve::with_sections).and_then(|args| {
        logs::want(args.common.log_level, args.common.log_format);
        let plan = args.certificate_plan(&*tls_options::load(args.tls_config()?)?)?;
        let certificates = plan.summary().map_or_else(String::new, |line| format!("\n{line}"));
        let config = check(&args)?;
        if options.url.is_none() {
            let mut warnings = nginx_warnings::differences(&args, &config);
            let mut directories = DirectorySearch::default();
            match config.applications.as_deref() {
                Some(apps) => {
                    warnings.extend(apps.iter().flat_map(|app| directories.find(handlings(&app.config))))
                }
                None => warnings.extend(directories.find(handlings(&config))),
            }
            warnings.iter().for_each(|warning| logs::say(Level::Warn, &conceal(warning)));
        }
        Ok((summary(&args, &config) + &certificates, config))
    });
    let (summary, config) = checked.map_err(|why| options::placed(file, why))?;
    let text = options.url.as_deref().map_or(Ok(summary), |url| explain(url, options, &config))?;
    logs::print(&format!("{text}\n"));
    Ok(())
}

/// Describes what would happen to a request for `url`. Its path is used as it is written.
fn explain(url: &str, options: &CheckOptions, config: &Config) -> Result<String, ExitError> {
    let (scheme, rest) = url.split_once("://").unwrap_or(("https", url));
    let rest = rest.split('#').next().unwrap_or_default();
    let (host, target) = rest.split_at(rest.find(['/', '?']).unwrap_or(rest.len()));
    if host.is_empty() {
        return Err(ExitError::misuse(format!("--url needs a host, as in https://shop.example{target}")));
    }
    let slash = if target.starts_with('/') { "" } else { "/" };
    let headers = options.header.iter().map(|line| [line, "\r\n"].concat()).collect::<String>();
    let request = format!(
        "{} {slash}{target} HTTP/1.1\r\nHost: {host}\r\n{headers}\r\n",
        options.method.to_ascii_uppercase()
    );
    match RequestReader::new(config.traffic.limits).next(request.as_bytes()) {
        Outcome::Done { value: head, .. } => {
            Ok(balancer::explain(config, &head, scheme == "https").join("\n"))
        }
        Outcome::Fault(fault) => {
            Err(ExitError::misuse(format!("--url, --method and --header are not a valid request: {fault}")))
        }
        Outcome::Partial { .. } => {
            Err(ExitError::misuse("--url, --method and --header are not a complete request"))
        }
    }
}

/// Returns the top-level options of `serve` with this configuration file.
pub(super) fn read(file: Option<&Path>) -> Result<Serve, ExitError> {
    let mut words: Vec<OsString> = vec!["balancer".into(), "serve".into()];
    words.extend(file.map(|file| OsString::from_iter(["--config=".as_ref(), file.as_os_str()])));
    match options::parse_words::<Cli>(&words)?.what {
        Action::Serve(args) => Ok(*args),
        Action::App(_) | Action::Replica(_) | Action::Sweep(_) | Action::Check(_) | Action::Doctor(_) => {
            unreachable!("the subcommand is `serve`")
        }
    }
}

fn check(args: &Serve) -> Result<Config, ExitError> {
    let common = &args.common;
    args.check_guard()?;
    let port = args.port().or(args.tls_port()).ok_or_else(no_port)?;
    let traffic = SocketAddr::new(common.main_address(), port);
    let admin = SocketAddr::new(args.admin_addresses().main(), args.admin_port);
    if args.tls_port() == Some(args.admin_port) && args.admin_port > 0 {
        return Err(ExitError::misuse(format!("--tls-port and --admin-port are both {}", args.admin_port)));
    }
    if port == args.admin_port && port > 0 && common.addresses().overlaps(&args.admin_addresses()) {
        return Err(ExitError::misuse(format!("--port and --admin-port are both {admin}")));
    }
    let cores = reactor::core_count(&args.common.cores());
    let config = args.all_config((traffic, admin), cores, &State::new(args), &BTreeSet::new())?;
    guard_warnings::find(args, &config).iter().for_each(|warning| logs::say(Level::Warn, warning));
    let mut password_files = BTreeSet::new();
    match args.sections.as_ref().zip(config.applications.as_deref()) {
        Some((sections, apps)) => {
            for (section, app) in sections.iter().zip(apps) {
                if let Some(problem) = &app.problem {
                    return Err(ExitError::misuse(&**problem));
                }
                check_replicas(args, &app.config, &mut password_files)
                    .map_err(|error| section.place.locate(error))?;
                if !section.lifecycle.workers.is_empty()
                    && app.config.replicas.stop_signal == Signal::Interrupt
                {
                    let why = "SIGINT also interrupts the processes that a worker's tasks have started; \
                               set stop-signal = \"TERM\" to let them finish";
                    logs::say(Level::Warn, &section.place.error_at("worker-command", why).sentence);
                }
            }
        }
        None => check_replicas(args, &config, &mut password_files)?,
    }
    match &args.log.access_log {
        Some(named) if named != "-" => find_folder(named)?,
        Some(_) | None => {}
    }
    Ok(config)
}

pub(super) fn handlings(config: &Config) -> impl Iterator<Item = &Handling> {
    config.handling.routes.iter().map(|route| &route.config.handling).chain([&config.handling])
}

pub(super) fn passwords_problem(handling: &Handling) -> Option<String> {
    validate_password_file(handling.access.passwords.value()?)
        .err()
        .map(|why| format!("--basic-auth-file: {why}"))
}

pub(super) fn files_problem(handling: &Handling) -> Option<String> {
    let directory = &handling.files.as_ref()?.directory;
    let root = directory.root();
    // The lookup reports other errors, such as a parent directory that cannot be searched.
    if !root.is_dir() && root.try_exists().is_ok() {
        return Some(format!("--files {} is not a directory", root.display()));
    }
    if let Err(error) = directory.find(b"/", Encodings::default()) {
        return (!machine::shortage::is_shortage(&error))
            .then(|| format!("--files {}: {error}", root.display()));
    }
    let fallback = root.join(OsStr::from_bytes(&directory.fallbacks.last()?.fixed()?[1..]));
    (!fallback.is_file()).then(|| format!("--fallback: there is no file {}", fallback.display()))
}

/// `password_files` holds the files that have been checked, because many applications and routes may share one.
fn check_replicas(
    args: &Serve,
    config: &Config,
    password_files: &mut BTreeSet<PathBuf>,
) -> Result<(), ExitError> {
    let has_new_file = |handling: &&Handling| {
        handling.access.passwords.value().is_some_and(|file| password_files.insert(file.to_path_buf()))
    };
    for handling in handlings(config).filter(has_new_file) {
        passwords_problem(handling).map_or(Ok(()), |problem| Err(ExitError::misuse(problem)))?;
    }
    // These are only warnings, because the release command may create the files.
    let mut missing: BTreeSet<String> = handlings(config).filter_map(files_problem).collect();
    for files in handlings(config).filter_map(|handling| handling.files.as_ref()) {
        let targets = files.directory.link_targets.iter().filter(|target| !target.is_dir());
        missing
            .extend(targets.map(|target| format!("--link-targets {} is not a directory", target.display())));
    }
    missing.iter().for_each(|problem| logs::say(Level::Warn, &conceal(problem)));
    let lifecycle = &config.lifecycle;
    lifecycle
        .release_command
        .iter()
        .try_for_each(|command| find_program("--release-command", command, config))?;
    lifecycle.workers.iter().try_for_each(|command| find_program("--worker-command", command, config))?;
    match &config.replicas.driver {
        Driver::Process { command, .. } => find_program("--replica-command", command, config)?,
        Driver::Static(addresses) => addresses.iter().for_each(look_up),
        Driver::Docker(_) => {
            if let Err(why) = args.replica.engine.sweep().find_engine() {
                logs::say(Level::Warn, &why.sentence);
            }
        }
    }
    Ok(())
}

/// Checks that the program of a command exists and is executable. A name without a slash is looked up in `PATH`.
fn find_program(option: &str, command: &[Box<str>], config: &Config) -> Result<(), ExitError> {
    let Some(program) = command.first().map(|word| &**word) else { return Ok(()) };
    let directory = Path::new(config.replicas.directory.as_deref().unwrap_or("."));
    let is_executable = |path: PathBuf| {
        directory
            .join(path)
            .metadata()
            .is_ok_and(|metadata| metadata.is_file() && metadata.permissions().mode() & 0o111 != 0)
    };
    let own_path = config.replicas.variables.iter().find(|(name, _)| &**name == "PATH");
    let path = own_path
        .map(|(_, path)| OsString::from(&**path))
        .or_else(|| std::env::var_os("PATH"))
        .unwrap_or_default();
    let (exists, place) = match program.contains('/') {
        true => (is_executable(program.into()), ""),
        false => (std::env::split_paths(&path).any(|folder| is_executable(folder.join(program))), " in PATH"),
    };
    let sentence = || format!("{option} names {program}, and there is no such program{place}");
    exists.then_some(()).ok_or_else(|| ExitError::misuse(sentence()))
}

/// Warns if a host name does not resolve. This is not an error, because the running balancer resolves names periodically, and the
/// name may resolve later.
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
    let replicas = match args.sections.as_ref().zip(config.applications.as_deref()) {
        Some((sections, apps)) => sections
            .iter()
            .zip(apps)
            .map(|(section, app)| {
                let route = &app.route;
                let hosts =
                    route.hosts.iter().map(|host| &**host).chain(route.hosts.is_empty().then_some("*"));
                let routes: Vec<String> = hosts.map(|host| format!("{host}{}", route.path)).collect();
                let routes = if route.is_internal { vec!["internal".to_owned()] } else { routes };
                format!("{} ({}): {}\n", app.name, routes.join(", "), describe(&section.args, &app.config))
            })
            .collect(),
        None => describe(args, config) + ", ",
    };
    let (scheme, second) = match args.second_port() {
        Some(port) => ("", format!(" and {}", args.common.addresses().urls("https://", port))),
        None => (if args.tls.has_tls() { "https://" } else { "" }, String::new()),
    };
    let clients = args.common.addresses().urls(scheme, args.port().or(args.tls_port()).unwrap_or_default());
    let admin = args.admin_addresses().urls(scheme, args.admin_port);
    format!("{replicas}clients at {clients}{second}, admin page at {admin}")
}

fn describe(args: &Serve, config: &Config) -> String {
    let counted = |count: usize, noun| {
        (count > 0).then(|| format!("{count} {noun}{}", if count == 1 { "" } else { "s" }))
    };
    let parts = [
        Some(describe_replicas(args, config)),
        counted(config.lifecycle.workers.len(), "worker"),
        config.handling.files.as_ref().map(|files| format!("files in {}", files.directory.root().display())),
        counted(config.handling.routes.len(), "route"),
    ];
    parts.into_iter().flatten().collect::<Vec<_>>().join(", ")
}

fn describe_replicas(args: &Serve, config: &Config) -> String {
    let counted = |count: usize| format!("{count} replica{}", if count == 1 { "" } else { "s" });
    match (&config.replicas.driver, &args.replica.replica_command) {
        (Driver::Process { .. }, Some(command)) => {
            format!("{} running `{command}`", counted(config.replicas.count))
        }
        (Driver::Process { .. }, None) if config.replicas.count == 0 => "no replicas".to_owned(),
        (Driver::Process { .. }, None) => {
            format!("{} running the built-in demo", counted(config.replicas.count))
        }
        (Driver::Docker(docker), _) => {
            format!("{} in containers of {}", counted(config.replicas.count), docker.image)
        }
        (Driver::Static(addresses), _) => {
            let named: Vec<&str> = args.addresses().collect();
            format!("{} at {}", counted(addresses.len()), named.join(", "))
        }
    }
}
