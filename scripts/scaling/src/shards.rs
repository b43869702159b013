//! Administers a replicated or sharded `dht` with the commands that an operator would use.

use super::machine::words;
use super::programs::{DHT_RESP, Layout, is_leader, shard_name};
use super::scenario::ShardChange;
use serde_json::Value;
use std::time::{Duration, Instant};

const ELECTION_TIMEOUT: Duration = Duration::from_secs(60);
/// The timeout for the initial shards to form and to receive their slots.
const FORM_TIMEOUT: Duration = Duration::from_secs(300);
/// `dht` reports a shard with fewer nodes than this as unhealthy, because such a shard cannot survive the loss of a node.
const HEALTHY_NODES_MIN: usize = 3;
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Waits until the initial shards have formed, and divides the slots among them. Does nothing in a cluster without shards.
pub(super) fn form(layout: Layout<'_>) -> Result<(), String> {
    let shards = layout.size.shards.unwrap_or(0);
    let until = Instant::now() + FORM_TIMEOUT;
    (0..shards).try_for_each(|shard| await_members(layout, shard, until))?;
    if shards > 1 {
        administer(layout, 0, &words("./dht cluster rebalance --yes"), until)?;
    }
    Ok(())
}

/// Moves slots to a shard whose nodes have just been started, or away from a shard that is being drained. Blocks until the
/// slots have moved.
pub(super) fn migrate(layout: Layout<'_>, change: &ShardChange, until: Instant) -> Result<(), String> {
    if change.is_join {
        await_members(layout, change.shard, until)?;
    }
    // An injected fault may take down the node that runs the command, so retry on the next node. The repeated command attaches
    // to the migration that is already running.
    let mut result = Ok(());
    for node in layout.size.members(change.shard).chain([0]) {
        result = administer(layout, node, &migration_command(change), until).map(drop);
        if result.is_ok() || Instant::now() >= until {
            break;
        }
    }
    result
}

pub(super) fn migration_command(change: &ShardChange) -> Vec<String> {
    let operation =
        if change.is_join { "rebalance".to_owned() } else { format!("drain {}", shard_name(change.shard)) };
    let mut command = words(&format!("./dht cluster {operation} --yes"));
    command.extend(change.rate.iter().map(|rate| format!("--rate={rate}")));
    command
}

/// Returns the node that leads `shard`.
pub(super) fn leader(layout: Layout<'_>, shard: usize) -> Result<usize, String> {
    let until = Instant::now() + ELECTION_TIMEOUT;
    while Instant::now() < until {
        if let Some(node) = layout.size.members(shard).find(|node| is_leader(&*layout.nodes[*node])) {
            return Ok(node);
        }
        std::thread::sleep(POLL_INTERVAL);
    }
    Err(format!("shard {shard} had no leader for {} s", ELECTION_TIMEOUT.as_secs()))
}

/// Waits until all nodes of a shard have joined it and the shard has a leader.
fn await_members(layout: Layout<'_>, shard: usize, until: Instant) -> Result<(), String> {
    let command = words(&format!("./dht cluster status --json --shard {}", shard_name(shard)));
    let members = layout.size.members(shard);
    let is_complete = |status: Value| {
        status["members"].as_array().is_some_and(|all| all.len() == members.len())
            && status["leader"].is_u64()
            && (status["healthy"] == true || members.len() < HEALTHY_NODES_MIN)
    };
    loop {
        match administer(layout, members.start, &command, until) {
            Ok(status) if serde_json::from_str(&status).is_ok_and(is_complete) => return Ok(()),
            Ok(last) | Err(last) if Instant::now() >= until => {
                return Err(format!("shard {shard} did not form: {last}"));
            }
            Ok(_) | Err(_) => std::thread::sleep(POLL_INTERVAL),
        }
    }
}

/// Runs a command against `node`, on that node's machine, and returns its output. The command is killed soon after `until`.
fn administer(layout: Layout<'_>, node: usize, command: &[String], until: Instant) -> Result<String, String> {
    let time_limit = until.saturating_duration_since(Instant::now()) + Duration::from_secs(1);
    let machine = &layout.nodes[node];
    let login = words(&format!("--server {} --auth-file password", machine.socket(DHT_RESP)));
    let output = machine.run(&[command, &login].concat(), time_limit)?;
    if output.status.success() {
        return Ok(String::from_utf8_lossy(&output.stdout).into_owned());
    }
    let text = [output.stdout, output.stderr].concat();
    Err(format!(
        "`{}` failed on {}:\n{}",
        command.join(" "),
        machine.name(),
        String::from_utf8_lossy(&text).trim()
    ))
}
