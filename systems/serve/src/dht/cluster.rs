//! `dht cluster` shows and changes a replicated cluster. The server's `REPLICATION` command only begins a change, so each subcommand then
//! polls the status until the change is complete.

mod nodes;
mod status;

use crate::dht::exchange::connection::Access;
use crate::tls_options::DialOptions;
use crate::values;
use clap::{Args, Subcommand};
use nodes::Nodes;
use reactor::ExitError;
use status::Status;
use std::io::Write as _;
use std::path::PathBuf;
use std::time::{Duration, Instant};

/// The exit status if the cluster has no leader, refuses a change, or does not reach the expected state in time.
const STATUS_FAILED: u8 = 1;

const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// How long a change may take.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(30);

/// How long to wait for a transfer of the leadership. A leader abandons a failing transfer much sooner.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(5);

/// How long a recovery may take. The node loads all its data again.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(600);

/// How long a subcommand waits for a leader. The creation of a cluster takes about two seconds, and an election takes less.
const LEADER_TIMEOUT: Duration = Duration::from_secs(3);

#[derive(Args)]
#[command(mut_args(|option| option.global(true)))]
pub(super) struct Options {
    #[command(subcommand)]
    action: Action,
    /// HOST, HOST:PORT, `rediss://HOST:PORT` or socket path of any node. Repeatable; the first node that answers is used
    #[arg(long, value_delimiter = ',', default_value = "127.0.0.1:6379", value_name = "HOST")]
    server: Vec<String>,
    /// File with credentials for the nodes: user:password, or only a password
    #[arg(long, env = "RINGWISE_AUTH_FILE", value_name = "FILE")]
    auth_file: Option<PathBuf>,
    #[command(flatten)]
    dial: DialOptions,
}

#[derive(Subcommand)]
enum Action {
    /// Show the members, their roles and their lag. Exits with status 1 if the cluster has no leader
    Status {
        /// Print JSON instead of a table
        #[arg(long)]
        json: bool,
        /// Wait up to this long until all members are up to date and the cluster survives the failure of a node. Exits with
        /// status 1 if that does not happen
        #[arg(long, value_name = "TIME", value_parser = values::span)]
        wait: Option<Duration>,
    },
    /// Remove a member for good. If it is running, it stops
    Remove {
        /// The member's number or HOST:PORT, as the status shows them
        node: String,
    },
    /// Make another node the leader
    Transfer {
        /// The new leader's number or HOST:PORT [default: the follower with the most recent data]
        node: Option<String>,
    },
    /// After a majority of the nodes is lost for good, start a new cluster with the data of the node at --server. This can
    /// lose acknowledged writes
    Recover {
        /// Confirm that writes which only the lost nodes had are given up
        #[arg(long)]
        accept_data_loss: bool,
    },
}

pub(super) fn run(options: &Options) -> Result<(), ExitError> {
    let access = Access::new(&options.server, options.auth_file.as_deref(), &options.dial)?;
    let mut nodes = Nodes::new(&options.server, access);
    match &options.action {
        Action::Status { json, wait } => show_status(&mut nodes, *json, *wait),
        Action::Remove { node } => remove(&mut nodes, node),
        Action::Transfer { node } => transfer(&mut nodes, node.as_deref()),
        Action::Recover { .. } if options.server.len() > 1 => {
            Err(ExitError::misuse("recover takes one --server: the node whose data are kept"))
        }
        Action::Recover { accept_data_loss } => recover(&mut nodes, *accept_data_loss),
    }
}

fn show_status(nodes: &mut Nodes<'_>, is_json: bool, wait: Option<Duration>) -> Result<(), ExitError> {
    let status = match wait {
        Some(timeout) => poll(nodes, timeout, Status::is_healthy)?,
        None => current(nodes)?,
    };
    print(&if is_json { status.json() } else { status.table() });
    status.require_leader()?;
    match wait {
        Some(timeout) if !status.is_healthy() => Err(failed(format!(
            "after {timeout:?}, a member is not up to date or the cluster cannot survive a failure"
        ))),
        _ => Ok(()),
    }
}

fn remove(nodes: &mut Nodes<'_>, name: &str) -> Result<(), ExitError> {
    let node = current(nodes)?.find(name)?;
    let status = change(nodes, &["REMOVE", &node.to_string()], |status| status.member(node).is_none())?;
    print(&format!("Node {node} was removed. {}", status.summary()));
    Ok(())
}

fn transfer(nodes: &mut Nodes<'_>, name: Option<&str>) -> Result<(), ExitError> {
    let before = current(nodes)?;
    let target = name.map(|name| before.find(name)).transpose()?;
    let has_succeeded = |status: &Status| {
        if target.is_some() { status.leader == target } else { status.leader != before.leader }
    };
    let number = target.map(|node| node.to_string());
    let words: Vec<&str> = ["TRANSFER"].into_iter().chain(number.as_deref()).collect();
    let began = Instant::now();
    let status = change(nodes, &words, |status| has_succeeded(status) || began.elapsed() > TRANSFER_TIMEOUT)?;
    let leader = status.name(status.require_leader()?);
    if !has_succeeded(&status) {
        return Err(failed(format!(
            "the transfer has failed, because a node was busy or lagging; the leader is {leader}"
        )));
    }
    print(&format!("The leader is {leader}."));
    Ok(())
}

fn recover(nodes: &mut Nodes<'_>, is_confirmed: bool) -> Result<(), ExitError> {
    let status = current(nodes)?;
    if let Some(leader) = status.leader {
        return Err(failed(format!(
            "{} is the leader, so the cluster needs no recovery",
            status.name(leader)
        )));
    }
    let survivor = status.name(status.node);
    if !is_confirmed {
        return Err(ExitError::misuse(format!(
            "this would start a new cluster with only the data of {survivor}. Acknowledged writes that it has not received would be lost, \
             and all other nodes would have to join again with empty data directories. If they are still running behind a network \
             partition, there would be two clusters. If the lost nodes cannot be restarted, add --accept-data-loss"
        )));
    }
    // The node may restart before it has replied.
    if let Ok(Some(refusal)) = nodes.request(&["RECOVER"]) {
        return Err(failed(refusal));
    }
    let is_done = |new: &Status| new.has_leader() && new.cluster != status.cluster;
    if !is_done(&poll(nodes, RECOVERY_TIMEOUT, is_done)?) {
        return Err(failed(format!("{survivor} has not started a new cluster: see its log")));
    }
    print(&format!(
        "The data of {survivor} now form a new cluster. Start the other nodes with empty data directories and --join."
    ));
    Ok(())
}

/// Requests a change from the leader, and waits until the status satisfies `is_done`.
fn change(
    nodes: &mut Nodes<'_>,
    words: &[&str],
    is_done: impl Fn(&Status) -> bool,
) -> Result<Status, ExitError> {
    let deadline = Instant::now() + CHANGE_TIMEOUT;
    loop {
        let status = current(nodes)?;
        status.require_leader()?;
        nodes.add_members(&status);
        match nodes.request(words)? {
            None => break,
            Some(refusal) if refusal.ends_with("try again") && Instant::now() < deadline => {
                std::thread::sleep(POLL_INTERVAL)
            }
            Some(refusal) => return Err(failed(refusal)),
        }
    }
    let is_done = |status: &Status| status.has_leader() && is_done(status);
    let status = poll(nodes, CHANGE_TIMEOUT, is_done)?;
    if !is_done(&status) {
        return Err(failed(format!(
            "the change is not complete after {CHANGE_TIMEOUT:?}: see `dht cluster status` and the leader's log"
        )));
    }
    Ok(status)
}

/// Returns the status, after waiting for the end of an election. Fails at once if no node answers.
fn current(nodes: &mut Nodes<'_>) -> Result<Status, ExitError> {
    let status = nodes.status()?;
    if status.has_leader() { Ok(status) } else { poll(nodes, LEADER_TIMEOUT, Status::has_leader) }
}

/// Returns the first status that satisfies `is_done`, or else the result of the last attempt.
fn poll(
    nodes: &mut Nodes<'_>,
    timeout: Duration,
    is_done: impl Fn(&Status) -> bool,
) -> Result<Status, ExitError> {
    let began = Instant::now();
    loop {
        let status = nodes.status();
        if status.as_ref().map_or_else(|error| !nodes::is_temporary(error), &is_done)
            || began.elapsed() >= timeout
        {
            return status;
        }
        std::thread::sleep(POLL_INTERVAL);
    }
}

fn failed(sentence: String) -> ExitError {
    ExitError { status: STATUS_FAILED, sentence }
}

fn print(text: &str) {
    // Ignore write errors, because the reader may have closed the pipe.
    let _ = writeln!(std::io::stdout(), "{text}");
}
