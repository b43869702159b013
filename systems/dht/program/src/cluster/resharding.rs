//! `dht cluster rebalance`, `drain` and `cancel`, and the removal of a shard. A rebalance or a drain is called an operation. The
//! cluster carries out operations by itself, so these subcommands only start them and watch their progress.

use super::node_error::NodeError;
use super::nodes::{Nodes, is_temporary};
use super::progress::Progress;
use super::{CHANGE_TIMEOUT, align, failed, print, retry};
use crate::exchange::refusal::{Detail, Refusal};
use crate::shard_map::{Move, Operation, Shard, ShardMap, format_bytes};
use clap::Args;
use cli::options::values;
use reactor::ExitError;
use serde::Deserialize;
use serde::de::{DeserializeOwned, IgnoredAny};
use std::io::{IsTerminal as _, stdin};
use std::time::{Duration, Instant};

const PROGRESS_INTERVAL: Duration = Duration::from_millis(200);
/// A subcommand stops watching an operation when no node has answered for this long.
const SILENCE_MAX: Duration = Duration::from_secs(120);

const SPLIT_WARNING: &str = "This divides the keys among several shards. From then on, a command, transaction or script whose keys are \
    in different slots fails with CROSSSLOT, as in Redis Cluster. Applications that need such commands, like Celery and Sidekiq, stop working.";

#[derive(Args)]
pub(super) struct MoveOptions {
    /// Show the plan, and change nothing
    #[arg(long)]
    dry_run: bool,
    /// Do not ask for confirmation if a receiving shard would evict keys, or before dividing the keys among shards for the first time. Once
    /// the keys are divided, a command whose keys are in different slots fails with CROSSSLOT
    #[arg(long, short)]
    yes: bool,
    /// Bytes to move per second, such as 50mb, or 0 for no limit. Also changes the rate of a running operation [default: 16mb]
    #[arg(long, value_name = "SIZE", value_parser = |text: &str| values::bytes(text.trim_end_matches("/s")))]
    rate: Option<u64>,
    /// Exit as soon as the operation has begun
    #[arg(long, conflicts_with = "dry_run")]
    detach: bool,
}

#[derive(Deserialize)]
struct Plan {
    /// The number of the operation, or `None` if none has begun.
    id: Option<u64>,
    running: bool,
    needs_confirmation: bool,
    /// Older servers omit this field and `evicts`. They need a confirmation only to divide the keys.
    splits: Option<bool>,
    #[serde(default)]
    evicts: bool,
    rate: u64,
    moves: Vec<Move>,
    warnings: Vec<String>,
}

impl Plan {
    fn splits(&self) -> bool {
        self.splits.unwrap_or(self.needs_confirmation)
    }

    fn show(&self) {
        if self.running {
            print("This operation is already running.");
        }
        if self.moves.is_empty() {
            print("No slots need to move.");
        } else {
            let mut rows = vec![["FROM", "TO", "SLOTS", "KEYS"].map(str::to_owned).to_vec()];
            for Move { source, target, slots, keys } in &self.moves {
                rows.push(vec![source.clone(), target.clone(), slots.to_string(), keys.to_string()]);
            }
            print(&align(&rows));
            print(&match self.rate {
                0 => "The rate is not limited.".to_owned(),
                rate => format!("The rate is limited to {} per second.", format_bytes(rate)),
            });
        }
        self.warnings
            .iter()
            .for_each(|warning| print(&format!("Warning: {}.", warning.trim_end_matches('.'))));
        if self.splits() {
            print(SPLIT_WARNING);
        }
    }
}

/// Plans, starts and watches an operation. `goal` is the subcommand of `SHARDING` with its arguments.
pub(super) fn move_slots(
    nodes: &mut Nodes<'_>,
    goal: &[&str],
    options: &MoveOptions,
) -> Result<(), ExitError> {
    let map = nodes.discover_shards()?;
    let rate = options.rate.map(|rate| rate.to_string());
    let mut words = goal.to_vec();
    words.extend(rate.iter().flat_map(|rate| ["RATE", rate]));
    let plan: Plan = request(nodes, &[&words[..], &["DRYRUN"]].concat())?;
    plan.show();
    if goal == ["REBALANCE"] && !plan.running {
        for Shard { name, .. } in map.shards.iter().filter(|shard| shard.drained) {
            print(&format!("Shard {name} is drained. To give it slots again, add `--include {name}`."));
        }
    }
    if options.dry_run {
        print("This was a dry run, so nothing has changed.");
        return Ok(());
    }
    if plan.needs_confirmation && !options.yes {
        confirm(&plan)?;
    }
    words.extend((plan.needs_confirmation || options.yes).then_some("CONFIRM"));
    let Some(id) = request::<Plan>(nodes, &words)?.id else { return Ok(()) };
    if options.detach {
        // Wait before exiting, so that a `dht cluster status` that runs right afterwards shows the operation.
        await_map(nodes, |map| map.operation.iter().chain(&map.last_operation).any(|known| known.id >= id))?;
        print(
            "The operation has begun. `dht cluster status` shows its progress, and `dht cluster cancel` stops it.",
        );
        return Ok(());
    }
    if !plan.moves.is_empty() {
        print("The operation continues if you press Ctrl-C. To stop it, run `dht cluster cancel`.");
    }
    let ended = watch(nodes, id)?;
    if ended.cancelled {
        return Err(failed(format!("the {}", outcome(&ended))));
    }
    print(&format!("The {}.", outcome(&ended)));
    Ok(())
}

pub(super) fn cancel(nodes: &mut Nodes<'_>) -> Result<(), ExitError> {
    #[derive(Deserialize)]
    struct Cancelled {
        id: Option<u64>,
    }
    nodes.discover_shards()?;
    match request::<Cancelled>(nodes, &["CANCEL"])?.id {
        Some(id) => print(&format!("The {}.", outcome(&watch(nodes, id)?))),
        None => print("No rebalance or drain is running."),
    }
    Ok(())
}

pub(super) fn remove_shard(nodes: &mut Nodes<'_>, name: &str) -> Result<(), ExitError> {
    let map = nodes.discover_shards()?;
    super::find_shard(&map, name)?;
    match request::<IgnoredAny>(nodes, &["REMOVE", name]) {
        // `request` retries after a lost reply. The shard existed a moment ago, so this error means that an earlier try has removed it. A
        // reply can be lost if the request was sent to a node of the removed shard.
        Err(error) if error.refusal == Some(Refusal::General(Detail::NoSuchShard)) => {}
        result => _ = result?,
    }
    await_map(nodes, |map| map.named(name).is_none())?;
    print(&format!("Shard {name} was removed."));
    Ok(())
}

fn confirm(plan: &Plan) -> Result<(), ExitError> {
    let consequences =
        [plan.splits().then_some("CROSSSLOT errors"), plan.evicts.then_some("the eviction of keys")];
    let consequences = consequences.into_iter().flatten().collect::<Vec<_>>().join(" and ");
    if !stdin().is_terminal() {
        return Err(failed(format!(
            "nothing has changed, because there is no terminal on which to confirm {consequences}: add --yes"
        )));
    }
    eprint!("Move the slots, and accept {consequences}? [y/N] ");
    let answer = stdin().lines().next().and_then(Result::ok).unwrap_or_default();
    match &*answer.trim().to_lowercase() {
        "y" | "yes" => Ok(()),
        _ => Err(failed("the plan was not confirmed, so nothing has changed".to_owned())),
    }
}

/// Sends a subcommand of `SHARDING`, and repeats it during a failover.
fn request<T: DeserializeOwned>(nodes: &mut Nodes<'_>, words: &[&str]) -> Result<T, NodeError> {
    let mut progress = Progress::default();
    let attempt = || {
        nodes.sharding(words).inspect_err(|error| {
            progress.set_obstacle(is_temporary(&error.exit).then(|| error.exit.sentence.clone()))
        })
    };
    retry(CHANGE_TIMEOUT, attempt, |_| true)
}

/// Polls the shard map until `has_change` returns true. The polled node may need some time to learn of a change that the coordinating shard
/// has committed. A node that still lags after the timeout causes no error, because the change is already in effect.
fn await_map(nodes: &mut Nodes<'_>, has_change: impl Fn(&ShardMap) -> bool) -> Result<(), ExitError> {
    retry(CHANGE_TIMEOUT, || nodes.sharding(&["STATUS"]), has_change)?;
    Ok(())
}

/// Shows the progress of an operation until it has ended, and returns its final state.
fn watch(nodes: &mut Nodes<'_>, id: u64) -> Result<Operation, ExitError> {
    let mut progress = Progress::default();
    let mut answered_at = Instant::now();
    loop {
        match nodes.sharding(&["STATUS"]).map_err(ExitError::from) {
            Ok(ShardMap { last_operation: Some(last), .. }) if last.id == id => return Ok(last),
            Ok(ShardMap { last_operation: Some(last), .. }) if last.id > id => {
                return Err(failed(
                    "the outcome is unknown, because a later operation has ended: see `dht cluster status`"
                        .to_owned(),
                ));
            }
            Ok(map) => {
                answered_at = Instant::now();
                progress.set_obstacle(map.obstacle());
                map.operation
                    .iter()
                    .filter(|running| running.id == id)
                    .for_each(|running| progress.show(running));
                // A node that knows no leader of the coordinating shard may be cut off from the cluster, and would then never report
                // the end of the operation. Poll another node instead.
                if map.named(&map.coordinator).is_none_or(|shard| shard.leader.is_none()) {
                    nodes.prefer_next();
                }
            }
            Err(error) if is_temporary(&error) && answered_at.elapsed() < SILENCE_MAX => {
                progress.set_obstacle(Some("no node answers".to_owned()));
            }
            Err(error) => {
                let sentence = format!("the operation may still be running, but {}", error.sentence);
                return Err(ExitError { sentence, ..error });
            }
        }
        std::thread::sleep(PROGRESS_INTERVAL);
    }
}

fn outcome(ended: &Operation) -> String {
    let verb =
        if ended.cancelled { "was cancelled after it had moved" } else { "is complete, and has moved" };
    format!("{} {verb} {}", ended.name(), ended.progress())
}
