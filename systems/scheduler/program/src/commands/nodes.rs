//! `scheduler nodes` and its subcommands, which change the members of a cluster.

use super::report::{items, note};
use super::{POLL_INTERVAL, Server, lists, shell_word};
use crate::cluster::{Entry, parse_entry};
use clap::{Args, Subcommand};
use cli::process::logs::print;
use machine::Address;
use reactor::ExitError;
use scheduler::NodeKind;
use serde_json::{Value, json};
use std::time::{Duration, Instant};
use web::client::{ClientRequest, percent_encode};

/// Requests are retried for this long while the cluster has no leader, or while another membership change is in progress.
const RETRY_FOR: Duration = Duration::from_secs(15);

const PATH: &str = "/api/v1/nodes";

#[derive(Args)]
#[command(args_conflicts_with_subcommands = true)]
pub(crate) struct Nodes {
    #[command(subcommand)]
    change: Option<Change>,
    #[command(flatten)]
    server: Server,
    /// Print JSON
    #[arg(long)]
    json: bool,
}

#[derive(Subcommand)]
enum Change {
    /// Add a node, and print the command that starts it. For a node that is leaving, cancel the removal
    Add(NewNode),
    /// Remove a node, after its jobs have ended and its files have been copied to other nodes
    Remove {
        /// Name, number or address of the node
        node: String,
        /// Return as soon as the removal has begun
        #[arg(long)]
        no_wait: bool,
        #[command(flatten)]
        server: Server,
    },
    /// Add a node, and remove another one when the new node has joined
    Replace {
        /// Name, number or address of the node to remove
        node: String,
        #[command(flatten)]
        new: NewNode,
    },
}

#[derive(Args)]
struct NewNode {
    /// The new node, as `[ID=]HOST:PORT[/LINK-PORT][/log]`. PORT is the HTTP port. LINK-PORT is for traffic between nodes, and defaults to
    /// PORT plus 10000. `/log` marks an event log node (`scheduler log`)
    #[arg(value_parser = parse_entry)]
    address: Entry,
    /// Wait until the change is complete
    #[arg(long)]
    wait: bool,
    #[command(flatten)]
    server: Server,
}

pub(crate) fn run(args: &Nodes) -> Result<(), ExitError> {
    match &args.change {
        None => Ok(args.server.get(PATH).map(|all| lists::print_nodes(&all, args.json))?),
        Some(Change::Add(new)) => add(PATH, new),
        Some(Change::Replace { node, new }) => add(&format!("{PATH}/{}/replace", percent_encode(node)), new),
        Some(Change::Remove { node, no_wait, server }) => {
            let reply =
                change(server, &ClientRequest::post(format!("{PATH}/{}/remove", percent_encode(node))))?;
            if *no_wait {
                print(&format!("{} is leaving.\n", text(&reply["leaving"])));
                return Ok(());
            }
            wait_for_removal(server, &reply)
        }
    }
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

fn change(server: &Server, request: &ClientRequest) -> Result<Value, ExitError> {
    let began = Instant::now();
    loop {
        match server.json(request.clone()) {
            Err(error) if error.http_status == Some(503) && began.elapsed() < RETRY_FOR => {}
            result => return Ok(result?),
        }
        std::thread::sleep(POLL_INTERVAL);
    }
}

fn add(path: &str, NewNode { address: entry, wait, server }: &NewNode) -> Result<(), ExitError> {
    let body = json!({
        "address": entry.address.to_string(),
        "link_port": entry.link_port,
        "id": entry.id,
        "log": entry.kind == NodeKind::Log,
    });
    let reply = change(server, &ClientRequest::post(path).body(body.to_string()))?;
    let name = text(&reply["id"]);
    print(&format!("{name} at {} is a member.\n", entry.address));
    if reply["running"] != true {
        print(&format!("Start it on its machine:\n    {}\n", start_command(entry, &reply, server)));
        if server.credentials()?.is_some() {
            print("Also give it --tls-cert and --tls-key, with a certificate for its own address.\n");
        }
    }
    match (reply["leaving"].as_str(), *wait) {
        (Some(_), true) => wait_for_removal(server, &reply)?,
        (Some(old), false) => print(&format!("{old} leaves when {name} has joined.\n")),
        (None, true) => {
            let has_joined = |node: &Value| node["state"] == "alive" && node["waits"].is_null();
            if !watch(server, &reply, name, has_joined)? {
                return Err(ExitError {
                    status: 1,
                    sentence: format!("{name} was removed before it joined"),
                });
            }
            print(&format!("{name} has joined.\n"));
        }
        (None, false) => {}
    }
    Ok(())
}

fn start_command(entry: &Entry, reply: &Value, server: &Server) -> String {
    let name = text(&reply["id"]);
    let role = if name.starts_with("log") { "log" } else { "node" };
    let mut words = vec![format!("scheduler {role} --join {} --data {name}", server.server)];
    words.push(match &entry.address {
        Address::Ip(at) => format!("--listen {} --port {}", at.ip(), at.port()),
        Address::Name(host, port) if &**host == "localhost" => format!("--advertise {host} --port {port}"),
        Address::Name(host, port) => format!("--listen 0.0.0.0 --advertise {host} --port {port}"),
        Address::Unix(_) => unreachable!("an entry has a TCP address"),
    });
    words.extend(entry.link_port.map(|port| format!("--link-port {port}")));
    words.extend(reply["key_file"].as_str().map(|path| format!("--key-file {}", shell_word(path))));
    words.extend(items(&reply["options"]).iter().map(|option| shell_option(text(option))));
    words.join(" ") + &server.access_options()
}

/// Quotes `--NAME=VALUE` for a shell. The parts are quoted separately, because the `=` alone would put every option in quotes.
fn shell_option(option: &str) -> String {
    option.splitn(2, '=').map(shell_word).collect::<Vec<_>>().join("=")
}

fn wait_for_removal(server: &Server, reply: &Value) -> Result<(), ExitError> {
    let name = text(&reply["leaving"]);
    if watch(server, reply, name, |node| node["waits"].is_null())? {
        return Err(ExitError { status: 1, sentence: format!("the removal of {name} was cancelled") });
    }
    print(&format!("{name} was removed.\n"));
    Ok(())
}

/// Polls the list of nodes and reports the progress of the node `name`. Returns true once `is_done` holds for that node, or false if
/// the node disappears from the list. `reply` is the response to the request that started the membership change. If `server` stops
/// responding, for example because it is the removed node, the other members are polled instead.
fn watch(
    server: &Server,
    reply: &Value,
    name: &str,
    is_done: impl Fn(&Value) -> bool,
) -> Result<bool, ExitError> {
    let members = reply["members"]["nodes"].as_array().into_iter().flatten();
    let others: Vec<Server> = members.map(|node| server.of_node(text(&node["location"]["http"]))).collect();
    let mut servers: Vec<&Server> = std::iter::once(server).chain(&others).collect();
    let mut answered_at = Instant::now();
    let mut reported = String::new();
    loop {
        match servers[0].get(PATH) {
            Ok(all) if all["version"].as_u64() < reply["members"]["version"].as_u64() => {
                servers.rotate_left(1)
            }
            Ok(all) => {
                answered_at = Instant::now();
                let node = all["nodes"].as_array().into_iter().flatten().find(|node| node["id"] == name);
                let Some(node) = node else { return Ok(false) };
                if is_done(node) {
                    return Ok(true);
                }
                if let Some(why) = node["waits"].as_str().filter(|why| *why != reported) {
                    note(&format!("{name} {why}"));
                    why.clone_into(&mut reported);
                }
            }
            Err(error) if answered_at.elapsed() >= RETRY_FOR => return Err(error.into()),
            Err(_) => servers.rotate_left(1),
        }
        std::thread::sleep(POLL_INTERVAL);
    }
}
