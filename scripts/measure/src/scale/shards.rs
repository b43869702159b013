//! Administers a replicated or sharded `dht` with the commands that an operator would use.

use super::machine::words;
use super::programs::{DHT_RESP, Layout, is_leader, shard_name};
use super::scenario::ShardChange;
use std::time::{Duration, Instant};

/// The timeout for a shard to form, or to elect a leader.
const HEALTHY_TIMEOUT: Duration = Duration::from_secs(60);
/// The timeout for a command, including its migration.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(1800);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Waits until the initial shards have formed, and divides the slots among them. Does nothing in a step without shards.
pub(super) fn form(layout: Layout<'_>) -> Result<(), String> {
    let shards = layout.size.shards.unwrap_or(0);
    (0..shards).try_for_each(|shard| await_members(layout, shard))?;
    if shards > 1 {
        administer(layout, 0, &words("./dht cluster rebalance --yes"))?;
    }
    Ok(())
}

/// Moves slots to a shard whose nodes have just been started, or away from a shard. Returns when they have moved.
pub(super) fn migrate(layout: Layout<'_>, change: &ShardChange) -> Result<(), String> {
    if change.is_join {
        await_members(layout, change.shard)?;
    }
    // Another event may take a node down. The same command on the next node attaches to the running operation.
    let mut result = Ok(());
    for node in layout.size.members(change.shard).chain([0]) {
        result = administer(layout, node, &migration_command(change));
        if result.is_ok() {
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
    let until = Instant::now() + HEALTHY_TIMEOUT;
    while Instant::now() < until {
        if let Some(node) = layout.size.members(shard).find(|node| is_leader(&*layout.nodes[*node])) {
            return Ok(node);
        }
        std::thread::sleep(POLL_INTERVAL);
    }
    Err(format!("shard {shard} had no leader for {} s", HEALTHY_TIMEOUT.as_secs()))
}

/// Every node is asked, because a shard is also healthy before its last node has joined.
fn await_members(layout: Layout<'_>, shard: usize) -> Result<(), String> {
    let line =
        format!("./dht cluster status --shard {} --wait {}s", shard_name(shard), HEALTHY_TIMEOUT.as_secs());
    layout.size.members(shard).try_for_each(|node| administer(layout, node, &words(&line)))
}

/// Runs a command against `node`, on that node's machine.
fn administer(layout: Layout<'_>, node: usize, command: &[String]) -> Result<(), String> {
    let machine = &layout.nodes[node];
    let login = words(&format!("--server {} --auth-file password", machine.socket(DHT_RESP)));
    let output = machine.run(&[command, &login].concat(), COMMAND_TIMEOUT)?;
    if output.status.success() {
        return Ok(());
    }
    let text = [output.stdout, output.stderr].concat();
    Err(format!(
        "`{}` failed on {}:\n{}",
        command.join(" "),
        machine.name(),
        String::from_utf8_lossy(&text).trim()
    ))
}
