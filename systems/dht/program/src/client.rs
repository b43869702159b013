//! `dht client`: an interactive prompt that also reads commands from a pipe.
//!
//! The client has one thread and uses blocking sockets. It waits for each reply before it sends the next request, so its
//! benchmark runs with one request in flight. It either connects to a single server, or uses a list of nodes to route each key to
//! its owner. A piped command that gets no reply causes a message on standard error and a nonzero exit status, so that a missing
//! reply cannot go unnoticed.

mod benchmark;
mod command;
pub(super) mod connection;
mod prompt;
mod servers;

use crate::nodes_file::{self, PLACEMENTS};
use crate::static_nodes::This;
use clap::Args;
use cli::options::values;
use cli::process::logs::{self, Level};
use cli::security::auth::{self, Credentials};
use cli::security::tls_options::DialOptions;
use dht::nodes::{Node, Nodes, Rule};
use reactor::ExitError;
use std::io::{IsTerminal as _, stdin, stdout};
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use prompt::Prompt;
use servers::Servers;
pub(super) use servers::Tls;

/// The default size of a benchmark's values, in bytes.
const VALUE_SIZE: usize = 20;

/// The options of `dht client`.
#[derive(Args, Clone, Debug)]
#[command(after_help = command::HELP)]
pub(crate) struct Options {
    /// Host name or address of the server
    #[arg(long, default_value = "127.0.0.1", value_name = "HOST")]
    host: String,
    /// The server's port for framed text
    #[arg(long, default_value_t = crate::nodes_file::FRAME_PORT)]
    port: u16,
    /// Use the nodes in this file instead of one server: {"0": {"ip": "127.0.0.1", "port": 5050}, ...}
    #[arg(long, value_name = "FILE.json", conflicts_with_all = ["host", "port"])]
    nodes: Option<PathBuf>,
    /// Rule that selects which of the n nodes in --nodes stores a key
    #[arg(long, default_value = "md5-mod", requires = "nodes", value_parser = values::one_of(PLACEMENTS))]
    placement: Rule,
    /// Credentials file in the server's format; the client authenticates with the first entry
    #[arg(long, env = "RINGWISE_AUTH_FILE", value_name = "FILE")]
    auth_file: Option<PathBuf>,
    /// Size of each value that `benchmark put` stores
    #[arg(long, default_value_t = VALUE_SIZE, value_name = "BYTES", value_parser = values::size)]
    value_size: usize,
    /// Timeout for connecting to a server, and for each reply
    #[arg(long, default_value = "10s", value_parser = values::span)]
    timeout: Duration,
    /// Connect with TLS. Each of the other TLS options implies this one
    #[arg(long)]
    tls: bool,
    #[command(flatten)]
    dial: DialOptions,
}

/// Runs until `exit` or the end of the input.
///
/// # Errors
/// Status 1 if a piped command could not reach its server. Status 2 if a piped command or an option is invalid.
pub(crate) fn run(options: &Options) -> Result<(), ExitError> {
    let (mut servers, nodes) = match options.nodes.as_deref().map(nodes_file::read_with_tls).transpose()? {
        Some((nodes, tls)) => (cluster_servers(nodes, options.placement)?, tls),
        None => (Servers::one(&options.host, options.port), Vec::new()),
    };
    if options.tls || options.dial.is_given() {
        servers.tls = Some(Tls { credentials: options.dial.credentials()?, nodes });
    }
    servers.timeout = options.timeout;
    servers.credentials = options.auth_file.as_deref().map(auth::first_credentials).transpose()?;
    let is_pipe = !stdin().is_terminal();
    let shows_prompt = !is_pipe && stdout().is_terminal();
    let mut prompt = Prompt::new(servers, options.value_size, shows_prompt);
    prompt.run(stdin().lock(), stdout().lock());
    // An interactive user has already seen each error.
    if is_pipe { prompt.exit_status() } else { Ok(()) }
}

/// Starts the server's own prompt (`--prompt`) on a new thread. The prompt sends each request to the node in `--nodes` that owns
/// the key, or to this server if there is no list of nodes. When the prompt ends, the server shuts down as on SIGTERM. Call this
/// function after the server has become ready.
pub(super) fn start_prompt(
    own: SocketAddr,
    this: Option<This>,
    credentials: Option<Credentials>,
    tls: Option<Tls>,
) {
    let run_prompt = move || {
        let servers = match this {
            Some(this) => cluster_servers(this.nodes, this.placement),
            None => Ok(Servers::one(&own.ip().to_string(), own.port())),
        };
        let shows_prompt = stdin().is_terminal() && stdout().is_terminal();
        match servers {
            // Do not hold the lock on standard output, because other threads write to it too.
            Ok(mut servers) => {
                servers.credentials = credentials;
                servers.tls = tls;
                let had_terminal = stdin().is_terminal();
                let mut prompt = Prompt::new(servers, VALUE_SIZE, shows_prompt);
                prompt.run(stdin().lock(), stdout());
                // Unlike `exit` or Ctrl-D, a lost terminal does not stop the server.
                if had_terminal && (prompt.has_input_failed || !stdin().is_terminal()) {
                    return logs::say(Level::Warn, "the prompt has lost its terminal; still serving");
                }
            }
            Err(why) => logs::say(Level::Error, &why.sentence),
        }
        reactor::terminate();
    };
    if let Err(error) = std::thread::Builder::new().name("prompt".into()).spawn(run_prompt) {
        logs::say(Level::Error, &format!("cannot start a thread for the prompt: {error}"));
    }
}

fn cluster_servers(nodes: Vec<Node>, placement: Rule) -> Result<Servers, ExitError> {
    let nodes = Nodes::new(nodes, placement);
    nodes.map(Servers::table).map_err(|refused| ExitError::misuse(format!("the list of nodes: {refused}")))
}
