//! `dht cluster` shows and changes a replicated cluster. The server's `REPLICATION` command only begins a change, so each subcommand then
//! polls the status until the change is complete.

mod node_error;
mod nodes;
mod overview;
mod progress;
mod resharding;
mod status;

use crate::exchange::connection::Access;
use crate::exchange::refusal::{Detail, Refusal};
use crate::shard_map::{Member, Shard, ShardMap};
use clap::{Args, Subcommand};
use cli::options::values;
use cli::security::tls_options::DialOptions;
use nodes::Nodes;
use overview::Overview;
use reactor::ExitError;
use resharding::MoveOptions;
use status::Status;
use std::borrow::Borrow;
use std::io::Write as _;
use std::path::PathBuf;
use std::time::{Duration, Instant};

/// The exit status if the cluster has no leader, refuses a change, or does not reach the expected state in time.
const STATUS_FAILED: u8 = 1;

const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// A subcommand fails if the change that it has requested is not complete after this time.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(30);

/// How long to wait for a transfer of the leadership. A leader abandons a failing transfer much sooner.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(5);

/// How long `recover` waits for the new cluster. The limit is high, because the node has to load all its data again.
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
    /// Show the shards, and the roles and lag of their members. Exits with status 1 if a shard has no leader
    Status {
        /// Print JSON instead of a table
        #[arg(long)]
        json: bool,
        /// Wait up to this long until all members are up to date, no slots are moving, and the cluster could survive the failure of a node.
        /// Exits with status 1 on timeout
        #[arg(long, value_name = "TIME", value_parser = values::span)]
        wait: Option<Duration>,
        /// Show only this shard
        #[arg(long, value_name = "NAME")]
        shard: Option<String>,
    },
    /// Move slots until every shard has its share, while clients keep working
    Rebalance {
        /// Give slots to this drained shard again. Repeatable
        #[arg(long, value_name = "NAME")]
        include: Vec<String>,
        #[command(flatten)]
        options: MoveOptions,
    },
    /// Move all slots of a shard to the other shards, so that it can be removed
    Drain {
        /// The name of the shard
        name: String,
        #[command(flatten)]
        options: MoveOptions,
    },
    /// Stop the running rebalance or drain. Slots that have moved stay where they are
    Cancel,
    /// Remove a member or a drained shard for good. Removed nodes stop
    Remove {
        /// The member's number or HOST:PORT, as the status shows them
        #[arg(required_unless_present = "shard")]
        node: Option<String>,
        /// The member's shard. Without NODE, the whole shard is removed
        #[arg(long, value_name = "NAME")]
        shard: Option<String>,
    },
    /// Make another node the leader
    Transfer {
        /// The new leader's number or HOST:PORT [default: the follower with the most recent data]
        node: Option<String>,
        /// The shard whose leader changes. Required if there are several shards, unless NODE is given as HOST:PORT
        #[arg(long, value_name = "NAME")]
        shard: Option<String>,
    },
    /// After a majority of the nodes is lost for good, start a new cluster with the data of the node at --server. This can
    /// lose acknowledged writes
    Recover {
        /// Confirm that you accept losing the writes that were stored only on the lost nodes
        #[arg(long)]
        accept_data_loss: bool,
    },
}

pub(super) fn run(options: &Options) -> Result<(), ExitError> {
    let access = Access::new(&options.server, options.auth_file.as_deref(), &options.dial)?;
    let mut nodes = Nodes::new(&options.server, access);
    match &options.action {
        Action::Status { json, wait, shard } => show_status(&mut nodes, shard.as_deref(), *json, *wait),
        Action::Rebalance { include, options } => {
            let mut goal = vec!["REBALANCE"];
            goal.extend(include.iter().flat_map(|name| ["INCLUDE", name]));
            resharding::move_slots(&mut nodes, &goal, options)
        }
        Action::Drain { name, options } => resharding::move_slots(&mut nodes, &["DRAIN", name], options),
        Action::Cancel => resharding::cancel(&mut nodes),
        Action::Remove { node: Some(node), shard } => {
            remove(&mut select_shard(nodes, shard.as_deref(), Some(node))?, node)
        }
        Action::Remove { node: None, shard } => {
            resharding::remove_shard(&mut nodes, shard.as_deref().expect("clap requires a node or a shard"))
        }
        Action::Transfer { node, shard } => {
            transfer(&mut select_shard(nodes, shard.as_deref(), node.as_deref())?, node.as_deref())
        }
        Action::Recover { .. } if options.server.len() > 1 => {
            Err(ExitError::misuse("recover takes one --server: the node whose data are kept"))
        }
        Action::Recover { accept_data_loss } => recover(&mut nodes, *accept_data_loss),
    }
}

/// The data that `dht cluster status` prints: the status of one shard, or an overview of all shards.
enum Report {
    Shard(Status),
    Cluster(Box<Overview>),
}

impl Report {
    fn collect(nodes: &mut Nodes<'_>, shard: Option<&str>) -> Result<Self, ExitError> {
        match (nodes.shard_map()?, shard) {
            (Some(map), Some(name)) => {
                // Report an unknown shard as a temporary error, so that `--wait` waits for a shard that is being created.
                let shard = find_shard(&map, name).map_err(|error| ExitError::unreadable(error.sentence))?;
                nodes.of_shard(shard).status().map(Self::Shard)
            }
            (Some(map), None) if map.shards.len() > 1 => {
                Ok(Self::Cluster(Box::new(Overview::collect(nodes, map))))
            }
            (None, Some(_)) => {
                Err(ExitError::unreadable("the node has no shard map: see its log".to_owned()))
            }
            (_, None) => nodes.status().map(Self::Shard),
        }
    }

    fn require_leaders(&self) -> Result<(), ExitError> {
        match self {
            Self::Shard(status) => status.require_leader().map(drop),
            Self::Cluster(overview) => overview.require_leaders(),
        }
    }

    fn problem(&self) -> Option<String> {
        match self {
            Self::Shard(status) if status.is_healthy() => None,
            Self::Shard(_) => {
                Some("a member is not up to date or the cluster cannot survive a failure".to_owned())
            }
            Self::Cluster(overview) => overview.problem(),
        }
    }
}

fn show_status(
    nodes: &mut Nodes<'_>,
    shard: Option<&str>,
    is_json: bool,
    wait: Option<Duration>,
) -> Result<(), ExitError> {
    let mut collect = || Report::collect(nodes, shard);
    let has_leaders = |report: &Report| report.require_leaders().is_ok();
    let report = match wait {
        Some(timeout) => retry(timeout, collect, |report| report.problem().is_none())?,
        None => match collect()? {
            report if has_leaders(&report) => report,
            _ => retry(LEADER_TIMEOUT, collect, has_leaders)?,
        },
    };
    print(&match &report {
        Report::Shard(status) if is_json => format!("{:#}", status.json()),
        Report::Shard(status) => status.table(shard),
        Report::Cluster(overview) if is_json => format!("{:#}", overview.json()),
        Report::Cluster(overview) => overview.table(),
    });
    if !is_json && let Some(primary) = nodes.followed_primary() {
        print(&format!("The cluster follows {primary}, and refuses writes until REPLICAOF NO ONE."));
    }
    report.require_leaders()?;
    wait.zip(report.problem())
        .map_or(Ok(()), |(timeout, problem)| Err(failed(format!("after {timeout:?}, {problem}"))))
}

/// Returns the members of the shard called `name`. Without a name, selects the shard that has a member at the address `node`. If
/// the cluster has only one shard, neither argument is needed.
fn select_shard<'a>(
    mut nodes: Nodes<'a>,
    name: Option<&str>,
    node: Option<&str>,
) -> Result<Nodes<'a>, ExitError> {
    if let Some(name) = name {
        let map = nodes.discover_shards()?;
        return Ok(nodes.of_shard(find_shard(&map, name)?));
    }
    let Some(map) = nodes.shard_map()?.filter(|map| map.shards.len() > 1) else { return Ok(nodes) };
    let Some(address) = node.filter(|node| node.parse::<u16>().is_err()) else {
        return Err(ExitError::misuse(
            "the cluster has several shards: add --shard NAME, or name a node as HOST:PORT",
        ));
    };
    let is_named =
        |member: &Member| member.address == address || member.tls_address.as_deref() == Some(address);
    match map.shards.iter().filter(|shard| shard.members.iter().any(is_named)).collect::<Vec<_>>()[..] {
        [shard] => Ok(nodes.of_shard(shard)),
        [] => Err(failed(format!("the cluster has no node {address}: see `dht cluster status`"))),
        _ => Err(ExitError::misuse(format!("several shards list a node at {address}: add --shard NAME"))),
    }
}

fn find_shard<'m>(map: &'m ShardMap, name: &str) -> Result<&'m Shard, ExitError> {
    map.named(name).ok_or_else(|| {
        let names: Vec<&str> = map.shards.iter().map(|shard| &*shard.name).collect();
        failed(format!("the cluster has no shard {name}; its shards are: {}", names.join(", ")))
    })
}

fn remove(nodes: &mut Nodes<'_>, name: &str) -> Result<(), ExitError> {
    let before = current(nodes)?;
    let node = before.find(name)?;
    if before.members.len() == 1
        && let Some(shard) = nodes.shard_among_several()
    {
        return Err(failed(format!(
            "node {node} is the last member of shard {shard}: drain any slots, and run `dht cluster remove --shard {shard}`"
        )));
    }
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
    // Ignore a connection error, because the node may restart before it has replied.
    if let Ok(Some((_, refusal))) = nodes.request(&["RECOVER"]) {
        return Err(failed(refusal));
    }
    let is_done = |new: &Status| new.has_leader() && new.cluster != status.cluster;
    if !is_done(&retry(RECOVERY_TIMEOUT, || nodes.status(), is_done)?) {
        return Err(failed(format!("{survivor} has not started a new cluster: see its log")));
    }
    print(&match nodes.shard_among_several() {
        Some(shard) => format!(
            "The data of {survivor} now form shard {shard}. Start only that shard's other nodes with empty data directories, --join and --shard {shard}. \
             The shard serves its keys once the other shards have confirmed its slots, so start or recover any that are down."
        ),
        None => format!(
            "The data of {survivor} now form a new cluster. Start the other nodes with empty data directories and a --join that names this node."
        ),
    });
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
            Some((Refusal::General(Detail::ChangeInProgress), _)) if Instant::now() < deadline => {
                std::thread::sleep(POLL_INTERVAL)
            }
            Some((_, reason)) => return Err(failed(reason)),
        }
    }
    let is_done = |status: &Status| status.has_leader() && is_done(status);
    let status = retry(CHANGE_TIMEOUT, || nodes.status(), is_done)?;
    if !is_done(&status) {
        return Err(failed(format!(
            "the change is not complete after {CHANGE_TIMEOUT:?}: see `dht cluster status` and the leader's log"
        )));
    }
    Ok(status)
}

/// Returns the status. If there is no leader, first waits up to `LEADER_TIMEOUT` for an election to finish. Fails at once if no
/// node answers.
fn current(nodes: &mut Nodes<'_>) -> Result<Status, ExitError> {
    let status = nodes.status()?;
    if status.has_leader() {
        Ok(status)
    } else {
        retry(LEADER_TIMEOUT, || nodes.status(), Status::has_leader)
    }
}

/// Repeats `attempt` until its result satisfies `is_done` or is a permanent error, and returns that result. After `timeout`,
/// returns the result of the last attempt.
fn retry<T, E: Borrow<ExitError>>(
    timeout: Duration,
    mut attempt: impl FnMut() -> Result<T, E>,
    is_done: impl Fn(&T) -> bool,
) -> Result<T, E> {
    let began = Instant::now();
    loop {
        let result = attempt();
        if result.as_ref().map_or_else(|error| !nodes::is_temporary(error.borrow()), &is_done)
            || began.elapsed() >= timeout
        {
            return result;
        }
        std::thread::sleep(POLL_INTERVAL);
    }
}

/// Formats rows of equal length as a table.
fn align(rows: &[Vec<String>]) -> String {
    let width = |column: usize| rows.iter().map(|row| row[column].len()).max().unwrap_or(0);
    let widths: Vec<usize> = (0..rows[0].len()).map(width).collect();
    let line = |row: &Vec<String>| {
        let cells: Vec<_> = row.iter().zip(&widths).map(|(cell, width)| format!("{cell:<width$}")).collect();
        cells.join("  ").trim_end().to_owned()
    };
    rows.iter().map(line).collect::<Vec<_>>().join("\n")
}

fn failed(sentence: String) -> ExitError {
    ExitError { status: STATUS_FAILED, sentence }
}

fn print(text: &str) {
    // Ignore write errors, because the reader may have closed the pipe.
    let _ = writeln!(std::io::stdout(), "{text}");
}
