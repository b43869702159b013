//! Applies the events of a scenario, such as killing a node, at their planned times. When a shard joins or is drained, its slots migrate.
//! Migrations run one after another on a second thread, so that a fault can occur during a migration.

use super::cluster::Cluster;
use super::findings::Event;
use super::programs::Layout;
use super::scenario::{Action, ShardChange};
use super::shards;
use std::sync::mpsc::{Receiver, channel};
use std::thread::Scope;
use std::time::{Duration, Instant};

/// How long to wait for migrations after the end of the load. The limit is needed because a migration never finishes if a fault
/// has left one of its shards without a leader.
const OVERTIME_MAX: Duration = Duration::from_secs(60);
/// The assumed duration of a load that ends after a number of requests.
const UNTIMED_DURATION: Duration = Duration::from_secs(1800);

/// Applies the events, and blocks until the last one has been applied or queued as a migration. The returned function
/// waits for the migrations, and returns all events in order.
pub(super) fn apply<'scope, 'a: 'scope>(
    scope: &'scope Scope<'scope, '_>,
    cluster: &mut Cluster<'a>,
    start: Instant,
) -> Result<impl FnOnce() -> Result<Vec<Event>, String> + use<'scope, 'a>, String> {
    let layout = cluster.layout;
    let (sender, changes) = channel();
    let migrations = scope.spawn(move || migrate(layout, &changes, start));
    let mut events = Vec::new();
    for planned in &layout.scenario.events {
        std::thread::sleep(Duration::from_secs_f64(planned.second).saturating_sub(start.elapsed()));
        match &planned.action {
            Action::Node(what, target) => {
                let node = cluster.select(*what, *target)?;
                let second = start.elapsed().as_secs_f64();
                let what = cluster.apply(*what, *target, node)?;
                println!("{second:.1} s: {what}");
                events.push(Event { second, what, finished: None });
            }
            Action::Shard(change) => {
                if change.is_join {
                    layout.size.members(change.shard).try_for_each(|node| cluster.start_server(node))?;
                }
                if sender.send(change).is_err() {
                    // An earlier migration has failed, and the returned function reports its error.
                    break;
                }
            }
        }
    }
    Ok(move || {
        events.extend(migrations.join().map_err(|_| "the migration thread failed".to_owned())??);
        events.sort_by(|one, other| one.second.total_cmp(&other.second));
        Ok(events)
    })
}

fn migrate(
    layout: Layout<'_>,
    changes: &Receiver<&ShardChange>,
    start: Instant,
) -> Result<Vec<Event>, String> {
    let until = start
        + layout.scenario.load.duration().map_or(UNTIMED_DURATION, Duration::from_secs_f64)
        + OVERTIME_MAX;
    let events = changes.iter().map(|change| {
        let second = start.elapsed().as_secs_f64();
        let outcome = match (shards::migrate(layout, change, until), change.is_join) {
            (Ok(()), true) => "joined",
            (Ok(()), false) => "drained",
            (Err(why), _) if Instant::now() < until => return Err(why),
            (Err(_), true) => "did not finish joining",
            (Err(_), false) => "did not finish draining",
        };
        let finished = start.elapsed().as_secs_f64();
        let what = format!("shard {} {outcome}", change.shard);
        println!("{second:.1} to {finished:.1} s: {what}");
        Ok(Event { second, what, finished: Some(finished) })
    });
    events.collect()
}
