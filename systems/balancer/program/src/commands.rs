//! `balancer deploy`, `status`, `logs` and the other clients of the admin port.

use super::command_options::{AppCommand, Server, Target};
use super::options::Serve;
use super::state::State;
use super::{check, status};
use balancer::Output;
use cli::network::connect::{self, Stream};
use cli::options::sections::Place;
use cli::process::logs;
use cli::security::auth;
use cli::security::tls_options::{self, DialOptions};
use reactor::ExitError;
use serde_json::Value;
use std::io::{self, Read as _, Write as _};
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr, ToSocketAddrs as _};
use std::sync::Arc;
use std::time::Duration;
use tls::Credentials;
use web::Method;
use web::client::{BlockingResponse, ClientRequest, percent_encode};

/// The timeout for connecting, and for the response to a GET request such as `status`. A POST request such as `deploy` has no
/// response timeout, because the balancer's own timeouts limit how long it takes.
const TIMEOUT: Duration = Duration::from_secs(30);

/// The interval at which `logs --follow` asks for new lines.
const FOLLOW_INTERVAL: Duration = Duration::from_millis(200);

/// The maximum size of a response in bytes.
const RESPONSE_MAX: u64 = 64 << 20;

/// The exit status of an operation that the balancer could not perform.
const STATUS_FAILED: u8 = 1;

pub(super) fn run(command: AppCommand) -> Result<(), ExitError> {
    cli::options::environment::read_as_client();
    if let AppCommand::Deploy { target, .. } = &command {
        check_section_exists(target)?;
    }
    let (target, action) = match command {
        AppCommand::Deploy { target, canary: None } => (target, "deploy".to_owned()),
        AppCommand::Deploy { target, canary: Some(share) } => {
            (target, format!("deploy?canary={}", percent_encode(&share)))
        }
        AppCommand::Restart(target) => (target, "restart".to_owned()),
        AppCommand::Promote(target) => (target, "promote".to_owned()),
        AppCommand::Abort(target) => (target, "abort".to_owned()),
        AppCommand::Rollback { target, to: None } => (target, "rollback".to_owned()),
        AppCommand::Rollback { target, to: Some(version) } => (target, format!("rollback?to={version}")),
        AppCommand::Reload(server) => return reload(&server),
        AppCommand::Scale { target, replicas } => (target, format!("scale?replicas={replicas}")),
        AppCommand::Logs { target, follow, lines } => return print_logs(&target, follow, lines),
        AppCommand::Status { app, json, server } => {
            let path = app.as_deref().map_or_else(|| "/apps".to_owned(), path_of);
            let report = Admin::find(&server)?.ask(Method::Get, &path)?;
            logs::print(&if json { format!("{report:#}\n") } else { status::format(&report) });
            return Ok(());
        }
    };
    let response =
        Admin::find(&target.server)?.ask(Method::Post, &format!("{}/{action}", path_of(&target.app)))?;
    logs::print(&format!("{}\n", response["message"].as_str().unwrap_or_default()));
    if let Some(note) = response["note"].as_str() {
        let _ = writeln!(io::stderr(), "{note}");
    }
    Ok(())
}

/// Fails if the configuration file has no section for the application. A deploy makes the balancer reload the file, and this
/// check avoids that reload if the name is misspelled. The balancer reports all other mistakes in the file.
fn check_section_exists(Target { app, server }: &Target) -> Result<(), ExitError> {
    if let (Some(file), None) = (&server.file, &server.admin)
        && let Ok(args) = check::read(Some(file))?.with_sections()
        // The variables in a pattern may be set only for the balancer.
        && !args.include.iter().any(|pattern| pattern.contains("${"))
        && !args.sections.iter().flatten().any(|section| section.place.name == *app)
    {
        return Err(ExitError::misuse(format!("{} has no application named {app:?}", file.display())));
    }
    Ok(())
}

fn reload(server: &Server) -> Result<(), ExitError> {
    let response = Admin::find(server)?.ask(Method::Post, "/reload")?;
    logs::print("the configuration was reloaded\n");
    for note in response["message"]["held_back"].as_array().into_iter().flatten().filter_map(Value::as_str) {
        logs::print(&format!("{note}\n"));
    }
    Ok(())
}

fn path_of(app: &str) -> String {
    format!("/apps/{}", percent_encode(app))
}

fn print_logs(target: &Target, follows: bool, lines: usize) -> Result<(), ExitError> {
    let admin = Admin::find(&target.server)?;
    let mut query = format!("lines={lines}");
    loop {
        let response = admin.ask(Method::Get, &format!("{}/logs?{query}", path_of(&target.app)))?;
        let output: Output = serde_json::from_value(response).unwrap_or_default();
        if io::stdout().write_all(format_lines(&output).as_bytes()).is_err() || !follows {
            return Ok(());
        }
        query = format!("lines={}&after={}", u32::MAX, percent_encode(&output.next));
        std::thread::sleep(FOLLOW_INTERVAL);
    }
}

fn format_lines(output: &Output) -> String {
    output.lines.iter().map(|line| format!("v{} {}: {}\n", line.version, line.replica, line.text)).collect()
}

/// Records the admin port's URL in the state directory, where subcommands such as `balancer status` look for it. No URL is
/// recorded if the subcommands can derive it from the configuration file.
pub(super) fn publish_admin_url(args: &Serve, admin: SocketAddr, state: &State) {
    if args.sections.is_some() {
        let url = admin_url(args, admin.port());
        let in_file = check::read(args.common.config.as_deref())
            .is_ok_and(|file| admin_url(&file, file.admin_port) == url);
        // A subcommand may run in another environment.
        let top = args.common.config.as_deref().and_then(Place::top_level);
        let has_variables = top.is_some_and(|top| top.texts().any(|(_, text)| text.contains("${")));
        let is_known = in_file && !has_variables && std::env::var_os("RINGWISE_ADMIN_PORT").is_none();
        state.set_admin_url((!is_known).then_some(&url));
    }
}

fn admin_url(args: &Serve, port: u16) -> String {
    let ip = match args.admin_addresses().main() {
        ip if ip == Ipv4Addr::UNSPECIFIED => Ipv4Addr::LOCALHOST.into(),
        ip if ip == Ipv6Addr::UNSPECIFIED => Ipv6Addr::LOCALHOST.into(),
        ip => ip,
    };
    let scheme = if args.tls.has_tls() && args.second_port().is_none() { "https" } else { "http" };
    format!("{scheme}://{}", SocketAddr::new(ip, port))
}

/// Returns the TLS options for the admin port. The admin port uses the site's certificate, which is rarely valid for the port's
/// IP address. By default, the client therefore trusts the certificate from the configuration file, and verifies it against the
/// certificate's first host name.
fn dial_options(server: &Server, args: &Serve) -> DialOptions {
    let mut dial = server.dial.clone();
    if server.admin.is_none()
        && dial.tls_server_name.is_none()
        && let Ok(files) = args.tls.config().and_then(tls_options::load)
        && let Some((host, certificate)) = files.hosts().into_iter().next()
    {
        dial.tls_server_name = Some(host.replace('*', "www"));
        dial.tls_ca.get_or_insert(certificate.file);
    }
    dial
}

/// The admin port of a running balancer.
struct Admin {
    address: String,
    credentials: Option<Arc<Credentials>>,
    token: Option<Box<str>>,
}

impl Admin {
    fn find(server: &Server) -> Result<Self, ExitError> {
        let args = check::read(server.file.as_deref()).map_err(|error| ExitError {
            sentence: format!(
                "{}; fix the file, or use --admin HOST:PORT instead of --config",
                error.sentence
            ),
            ..error
        })?;
        let url = server.admin.clone().or_else(|| State::new(&args).admin_url());
        let url = url.unwrap_or_else(|| admin_url(&args, args.admin_port));
        let (scheme, address) = url.split_once("://").unwrap_or(("http", &url));
        let login = match &server.auth_file {
            Some(file) => Some(auth::first_credentials(file)?),
            // Ignore an error here. A local client usually needs no token, and may lack permission to read the server's token
            // file.
            None => args.auth_file.as_ref().and_then(|file| auth::first_credentials(file).ok()),
        };
        Ok(Self {
            address: address.trim_end_matches('/').to_owned(),
            credentials: (scheme == "https")
                .then(|| dial_options(server, &args).credentials())
                .transpose()?,
            token: login.map(|login| login.token),
        })
    }

    fn connect(&self) -> io::Result<Stream> {
        let socket = connect::to_any(self.address.to_socket_addrs()?, TIMEOUT)?;
        socket.set_read_timeout(Some(TIMEOUT))?;
        let host = self.address.rsplit_once(':').map_or("", |(host, _)| host.trim_matches(['[', ']']));
        Stream::new(socket, host, self.credentials.as_deref())
    }

    /// Returns the body of a successful response. If an error response includes output from replicas, prints that output to
    /// standard error.
    fn ask(&self, method: Method<'_>, path: &str) -> Result<Value, ExitError> {
        let address = &self.address;
        let stream = self.connect().map_err(|error| {
            ExitError::machine(format!("cannot connect to a balancer at {address}: {error}; start it, or select it with --config or --admin"))
        })?;
        let mut request = ClientRequest::new(method, format!("http://{address}{path}"));
        if let Some(token) = &self.token {
            request = request.header("Authorization", format!("Bearer {token}"));
        }
        let exchange = || -> io::Result<(u16, Value)> {
            stream.socket().set_read_timeout((method == Method::Get).then_some(TIMEOUT))?;
            let response = BlockingResponse::fetch(stream, request)?;
            Ok((response.status(), serde_json::from_reader(io::BufReader::new(response.take(RESPONSE_MAX)))?))
        };
        let (status, body) = exchange().map_err(|error| {
            ExitError::machine(format!(
                "the balancer at {address} did not answer: {error}; see `balancer status`"
            ))
        })?;
        if status == 200 {
            return Ok(body);
        }
        let error =
            ExitError::misuse(body["message"].as_str().unwrap_or_default().trim_start_matches("<Error> "));
        let _ = io::stderr()
            .write_all(format_lines(&serde_json::from_value(body).unwrap_or_default()).as_bytes());
        Err(if matches!(status, 400..=405) { error } else { ExitError { status: STATUS_FAILED, ..error } })
    }
}
