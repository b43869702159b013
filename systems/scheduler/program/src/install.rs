//! `scheduler install` sets up a single node as a systemd service, and can move crontabs to it. `scheduler uninstall` undoes that.

mod cron_d;
mod crontab;
mod systemd;

use crate::CLIENT_PORT;
use crate::commands::Server;
use crate::commands::text_file::read_toml;
use clap::Args;
use cli::process::logs::{self, Level, print};
use cli::security::tls_options::DialOptions;
use crontab::{Crontab, await_quiet_moment, pause_imported};
use reactor::ExitError;
use std::fs;
use std::io::{self, Write as _};
use std::net::{Ipv4Addr, TcpListener};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};
use systemd::Systemd;
use web::client::ClientRequest;

/// The names of the node's configuration file and of the imported job file.
const CONFIG: &str = "scheduler-node.toml";
const JOBS: &str = "scheduler-jobs.toml";

/// How long a new node may take to accept changes.
const START_TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Args)]
pub(super) struct Install {
    /// Move the jobs of your crontab to the scheduler
    #[arg(long)]
    from_crontab: bool,
    /// Move the jobs of these files in /etc/cron.d to the scheduler. It needs root [default: the files that belong to no package]
    #[arg(long, value_name = "NAME", num_args = 0..)]
    from_cron_d: Option<Vec<String>>,
    /// Port for the page and the API. It is ignored if the node's configuration file exists
    #[arg(long, default_value = CLIENT_PORT, value_parser = clap::value_parser!(u16).range(1..))]
    port: u16,
    #[command(flatten)]
    consent: Consent,
}

#[derive(Args)]
pub(super) struct Consent {
    /// Print what would be done, and change nothing
    #[arg(long)]
    dry_run: bool,
    /// Answer all questions with yes
    #[arg(long)]
    yes: bool,
}

impl Consent {
    /// Asks a question. The answer is no if standard input is closed.
    fn ask(&self, question: &str) -> bool {
        if self.yes {
            return true;
        }
        print(&format!("{question} [y/N] "));
        let answer = io::stdin().lines().next().and_then(Result::ok).unwrap_or_default();
        print("\n");
        matches!(&*answer.trim().to_lowercase(), "y" | "yes")
    }
}

pub(super) fn install(args: &Install) -> Result<(), ExitError> {
    let systemd = Systemd::of_this_user()?;
    let config = systemd.config_directory.join(CONFIG);
    let server = client_for(&config, args.port)?;
    let mut crontabs = Vec::from_iter(args.from_crontab.then(|| Crontab::read(None)).transpose()?);
    if let Some(names) = &args.from_cron_d {
        crontabs.extend(cron_d::select(names)?);
    }
    let mut moves = Vec::new();
    for crontab in crontabs {
        let jobs = crontab.job_file(&systemd.config_directory);
        let converted = crontab.to_job_file(&jobs)?;
        cron_d::check_users(&converted, &config)?;
        moves.push((crontab, jobs, converted));
    }

    let mut plan =
        vec![format!("start one node as the service {}, now and at every boot", systemd.unit.display())];
    plan.push(format!(
        "keep its options in {}, and its data in {}",
        config.display(),
        systemd.data.display()
    ));
    plan.extend(systemd.needs_lingering().then(|| {
        "enable lingering, without which systemd runs your services only while you are logged in".into()
    }));
    plan.extend(moves.iter().map(|(crontab, jobs, _)| {
        format!(
            "write the {} jobs of {crontab} to {}, and apply that file",
            crontab.job_count(),
            jobs.display()
        )
    }));
    print(&format!(
        "This will:\n{}",
        plan.iter().map(|step| ["  - ", step, "\n"].concat()).collect::<String>()
    ));
    if args.consent.dry_run {
        return Ok(());
    }

    if !config.exists() {
        let data = toml::Value::from(&*systemd.data.to_string_lossy());
        let head = format!(
            "# The options of `scheduler serve`. After a change, run: {} restart scheduler",
            systemd.command()
        );
        write_private(&config, &format!("{head}\nport = {}\ndata = {data}\n", args.port))?;
    }
    systemd.start(&config)?;
    await_leader(&server)?;
    if let Err(why) = systemd.enable_lingering() {
        logs::say(Level::Warn, &why);
    }
    for (crontab, jobs, converted) in moves {
        crontab.move_jobs(&converted, &jobs, &server, &args.consent)?;
    }
    print(&format!(
        "The scheduler is running. Its page is http://{}/. Next: scheduler status{}\n",
        server.address(),
        server.options()
    ));
    Ok(())
}

/// Returns a client for the node. Before the first installation, it also checks that the port is free.
fn client_for(config: &Path, port: u16) -> Result<Server, ExitError> {
    let settings: toml::Table = match config.exists() {
        true => toml::from_str(&read_toml(config)?)
            .map_err(|why| ExitError::misuse(format!("{}: {why}", config.display())))?,
        false => {
            TcpListener::bind((Ipv4Addr::LOCALHOST, port)).map_err(|why| {
                ExitError::taken(format!(
                    "port {port}: {why}; stop the program that uses it, or pass another --port. The cluster of \
                     the Debian package uses ports from 3001 on: sudo systemctl disable --now ringwise-scheduler"
                ))
            })?;
            toml::Table::from_iter([("port".to_owned(), i64::from(port).into())])
        }
    };
    let text = |key| settings.get(key).and_then(toml::Value::as_str);
    let port = settings
        .get("port")
        .and_then(toml::Value::as_integer)
        .map_or(CLIENT_PORT.to_owned(), |port| port.to_string());
    let listen = text("listen").or_else(|| settings.get("listen")?.get(0)?.as_str());
    let host =
        match listen.and_then(|list| list.split(',').next()).map(|host| host.trim_matches([' ', '[', ']'])) {
            None | Some("0.0.0.0") => "127.0.0.1".to_owned(),
            Some("::") => "[::1]".to_owned(),
            Some(host) if host.contains(':') => format!("[{host}]"),
            Some(host) => host.to_owned(),
        };
    let auth_file = text("auth-file").map(|file| config.with_file_name(file));
    Ok(Server::new(format!("{host}:{port}"), auth_file, DialOptions::default()))
}

fn await_leader(server: &Server) -> Result<(), ExitError> {
    let began = Instant::now();
    loop {
        match server.json(ClientRequest::get("/healthz")) {
            Err(_) if began.elapsed() < START_TIMEOUT => std::thread::sleep(Duration::from_millis(100)),
            result => return Ok(result.map(drop)?),
        }
    }
}

pub(super) fn uninstall(consent: &Consent) -> Result<(), ExitError> {
    let systemd = Systemd::of_this_user()?;
    let crontabs: Vec<_> =
        Crontab::read(None).into_iter().chain(cron_d::all()).filter(Crontab::has_moved_jobs).collect();
    if systemd.unit.exists() {
        print(&format!(
            "This will stop the scheduler, and remove {}. Only imported jobs finish their current runs.\n",
            systemd.unit.display()
        ));
    } else if crontabs.is_empty() {
        return Err(ExitError::misuse(format!(
            "the scheduler is not installed: there is no {}",
            systemd.unit.display()
        )));
    }
    if consent.dry_run {
        return Ok(());
    }
    for crontab in crontabs {
        if consent.ask(&format!("Give the jobs that came from {crontab} back to cron?")) {
            return_to_cron(&crontab, &systemd)?;
        } else {
            print(&format!(
                "Nothing runs the jobs from {crontab} now. To give them back to cron: scheduler uninstall --yes\n"
            ));
        }
    }
    systemd.remove()?;
    print(&format!(
        "The data in {} and the files in {} are kept.\n",
        systemd.data.display(),
        systemd.config_directory.display()
    ));
    Ok(())
}

/// Pauses the crontab's schedules, and enables its lines. The data is kept, so a node that is started later would otherwise run the jobs
/// beside cron.
fn return_to_cron(crontab: &Crontab, systemd: &Systemd) -> Result<(), ExitError> {
    let set_paused = |is_paused| {
        let server = client_for(&systemd.config_directory.join(CONFIG), 0)?;
        pause_imported(&crontab.job_file(&systemd.config_directory), &server, is_paused)
    };
    await_quiet_moment();
    if set_paused(true).is_err() {
        logs::say(
            Level::Warn,
            "the node does not answer; if you start it again, pause or delete the imported jobs",
        );
    }
    crontab.replace(&crontab.enabled()).inspect_err(|_| drop(set_paused(false)))?;
    print(&format!("Cron runs the jobs of {crontab} again.\n"));
    Ok(())
}

/// Writes a file that only its owner can read, because a crontab may hold passwords.
fn write_private(path: &Path, text: &str) -> Result<(), ExitError> {
    let file = || fs::File::options().write(true).create(true).truncate(true).mode(0o600).open(path);
    let written =
        path.parent().map_or(Ok(()), fs::create_dir_all).and_then(|()| file()?.write_all(text.as_bytes()));
    written.map_err(|why| ExitError::machine(format!("{}: {why}", path.display())))
}

/// Runs a program, and returns its standard output. An error has the program's standard error.
fn run(program: &str, arguments: &[&str], input: &str) -> Result<Vec<u8>, ExitError> {
    let failed =
        |why: String| ExitError::machine(format!("{program} {}: {}", arguments.join(" "), why.trim()));
    let mut command = Command::new(program);
    command.args(arguments).stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let output = command.spawn().and_then(|mut child| {
        // If the program exits early, its own error is more useful than the broken pipe.
        let _ = child.stdin.take().map(|mut stdin| stdin.write_all(input.as_bytes()));
        child.wait_with_output()
    });
    match output.map_err(|why| failed(why.to_string()))? {
        output if output.status.success() => Ok(output.stdout),
        output => Err(failed(String::from_utf8_lossy(&output.stderr).into())),
    }
}
