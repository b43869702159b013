//! Tests `Sharded` in the simulator and on real cores.

#![expect(clippy::unit_arg, reason = "`Ok(change())` keeps the closure of a call on one line")]

use ringwise::app::{App, AppService, Core};
use ringwise::shards::{Call, Sharded};
use ringwise::sim::{self, Faults, Simulation};
use ringwise::task::{cores, spawn, spawn_on, yield_now};
use ringwise::time::{Duration, sleep, timeout};
use ringwise::{CoreId, NodeId, block_on};
use std::cell::{Cell, RefCell};
use std::future::pending;
use std::io::{self, ErrorKind};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use tokio::sync::Notify;

/// Defines a test that runs in the simulator and on real cores.
macro_rules! everywhere {
    ($(async fn $name:ident() $body:block)*) => {$(
        mod $name {
            use super::*;

            async fn run() -> io::Result<()> $body

            #[ringwise::test(seeds = 20, cores = 3, faults = Faults::rough(), fail_on_panics = false)]
            async fn simulated() -> io::Result<()> {
                run().await
            }

            #[ringwise::test(cores = 3)]
            async fn real() -> io::Result<()> {
                run().await
            }
        }
    )*};
}

mod calls;
mod pipelines;

/// Counts the values that exist.
struct Alive(Arc<AtomicUsize>);

impl Alive {
    fn new(count: &Arc<AtomicUsize>) -> Self {
        count.fetch_add(1, Ordering::SeqCst);
        Self(count.clone())
    }
}

impl Drop for Alive {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::SeqCst);
    }
}

#[ringwise::message]
struct Words(Vec<String>);

fn this_core() -> CoreId {
    Core::current().shard().core
}

async fn counters(partitions: usize) -> io::Result<Sharded<Cell<usize>>> {
    Sharded::start(partitions, async |_| Ok(Cell::new(0))).await
}

/// Increments the counters of `hops` partitions, each from within the call of the one before.
fn relay(shards: &Sharded<Cell<usize>>, partition: usize, hops: usize) -> Call<()> {
    let own = shards.clone();
    shards.call_partition(partition % shards.partitions(), async move |count| {
        sleep(Duration::from_millis(1)).await;
        count.update(|count| count + 1);
        if hops > 1 { relay(&own, partition + 1, hops - 1).await } else { Ok(()) }
    })
}

everywhere! {
    async fn partitions_are_divided_evenly_and_calls_run_on_their_owner() {
        for partitions in [1, 2, 3, 7, 64] {
            let shards = Sharded::start(partitions, async |partition| Ok((partition, this_core()))).await?;
            let places = shards.call_all(async |shard| Ok((*shard, this_core()))).await?;
            let owners: Vec<_> = (0..partitions).map(|partition| shards.core_of(partition)).collect();
            assert!(places.into_iter().eq(owners.iter().enumerate().map(|(index, core)| ((index, *core), *core))));
            for core in cores() {
                let load = owners.iter().filter(|owner| **owner == core).count();
                assert!((partitions / 3..=partitions.div_ceil(3)).contains(&load));
            }
            assert_eq!(shards.call("apples", async |shard| Ok(shard.0)).await?, shards.partition_of("apples"));
        }
        Ok(())
    }

    async fn shards_of_each_core_follow_the_ring() {
        let shards = Sharded::start_on_each_core(async |partition| Ok(partition)).await?;
        let ring = state::ring::Ring::new(&Vec::from_iter(cores().map(|core| (NodeId(0), core))));
        for key in (0..30).map(|number| format!("key {number}")) {
            let (_, owner) = ring.owner(state::hash::hash64(key.as_bytes(), 0)).unwrap();
            assert_eq!(shards.call(key, async |shard| Ok((*shard, this_core()))).await?, (owner.index(), owner));
        }
        Ok(())
    }

    async fn calls_start_in_order_beyond_the_bound() {
        let shards = Sharded::start_on_each_core(async |_| Ok(Cell::new(0))).await?;
        for partition in [0, 1] {
            let calls: Vec<_> = (0..10_000)
                .map(|number| shards.call_partition(partition, async move |next| {
                    let position = next.replace(next.get() + 1);
                    if number % 100 == 0 {
                        yield_now().await;
                    }
                    Ok(position)
                }))
                .collect();
            for (number, call) in calls.into_iter().enumerate() {
                assert_eq!(call.await?, number);
            }
        }
        Ok(())
    }

    async fn a_free_mutex_does_not_let_later_calls_overtake() {
        let shards = Sharded::start(1, async |_| Ok((ringwise::sync::Mutex::new(()), Cell::new(0)))).await?;
        let calls: Vec<_> = (0..1000)
            .map(|number| shards.call_partition(0, async move |(mutex, next)| {
                if number % 2 == 0 {
                    drop(mutex.lock().await);
                }
                Ok(next.replace(next.get() + 1))
            }))
            .collect();
        for (number, call) in calls.into_iter().enumerate() {
            assert_eq!(call.await?, number);
        }
        Ok(())
    }

    async fn a_later_call_releases_more_waiting_calls_than_the_bound() {
        let shards = Sharded::start_on_each_core(async |_| Ok(Notify::new())).await?;
        for partition in [0, 1] {
            let wait = |_| shards.call_partition(partition, async |gate| Ok(gate.notified().await));
            let waiting: Vec<_> = (0..5000).map(wait).collect();
            shards.call_partition(partition, async |gate| Ok(gate.notify_waiters())).await?;
            for call in waiting {
                call.await?;
            }
        }
        Ok(())
    }

    async fn stop_waits_for_calls_that_call_each_other_and_refuses_new_ones() {
        let shards = counters(5).await?;
        let own = shards.clone();
        // Nobody awaits these calls, and their core is not the one that stops.
        spawn_on(CoreId(2), async move || (0..10).for_each(|first| drop(relay(&own, first, 8)))).await?;
        let total = Arc::new(AtomicUsize::new(0));
        let own = total.clone();
        let stop = shards.stop(async move |count| Ok(_ = own.fetch_add(count.get(), Ordering::SeqCst)));
        assert_eq!(relay(&shards, 0, 1).await.unwrap_err().kind(), ErrorKind::NotConnected);
        stop.await?;
        assert_eq!(total.load(Ordering::SeqCst), 80);
        assert_eq!(shards.stop(async |_| unreachable!()).await.unwrap_err().kind(), ErrorKind::NotConnected);
        Ok(())
    }

    async fn stop_waits_for_a_call_that_has_outlived_its_caller() {
        let shards = counters(3).await?;
        let own = shards.clone();
        drop(shards.call_partition(0, async move |_| {
            sleep(Duration::from_millis(20)).await;
            drop(relay(&own, 1, 9));
            Ok(())
        }));
        shards.stop(async |count| Ok(assert_eq!(count.get(), 3))).await
    }

    async fn stop_finishes_and_drops_all_shards_despite_an_error() {
        let alive = Arc::new(AtomicUsize::new(0));
        let own = alive.clone();
        let shards = Sharded::start(6, async move |partition| Ok((partition, Alive::new(&own)))).await?;
        let finished = Arc::new(AtomicUsize::new(0));
        let own = finished.clone();
        let stop = shards.stop(async move |&(partition, _)| {
            sleep(Duration::from_millis(6 - partition as u64)).await;
            own.fetch_add(1, Ordering::SeqCst);
            if partition >= 2 { Err(io::Error::other(partition.to_string())) } else { Ok(()) }
        });
        assert_eq!(stop.await.unwrap_err().to_string(), "2");
        assert_eq!([&finished, &alive].map(|count| count.load(Ordering::SeqCst)), [6, 0]);
        Ok(())
    }

    async fn a_failed_start_cancels_and_drops_the_others() {
        for panics in [false, true] {
            let alive = Arc::new(AtomicUsize::new(0));
            let own = alive.clone();
            let start = spawn(Sharded::start(9, async move |partition| {
                let shard = Alive::new(&own);
                match partition {
                    0..4 => pending().await,
                    7 => {
                        sleep(Duration::from_millis(10)).await;
                        assert!(!panics, "planted");
                        Err(ErrorKind::InvalidData.into())
                    }
                    _ => Ok(shard),
                }
            }));
            match start.await {
                Ok(result) => assert!(!panics && result.unwrap_err().kind() == ErrorKind::InvalidData),
                Err(error) => assert!(panics && error.is_panic()),
            }
            assert_eq!(alive.load(Ordering::SeqCst), 0);
        }
        Ok(())
    }

    async fn a_dropped_start_drops_the_shards() {
        let alive = Arc::new(AtomicUsize::new(0));
        let own = alive.clone();
        let start = spawn(Sharded::start(6, async move |partition| {
            let shard = Alive::new(&own);
            if partition == 3 { pending().await } else { Ok(shard) }
        }));
        for count in [6, 0] {
            while alive.load(Ordering::SeqCst) != count {
                sleep(Duration::from_millis(1)).await;
            }
            start.abort();
        }
        Ok(())
    }

    async fn a_panic_reaches_the_caller_and_spares_the_shard() {
        let shards = counters(3).await?;
        for (partition, waits) in [(0, false), (1, false), (2, true)] {
            let call = shards.call_partition(partition, async move |count| -> io::Result<()> {
                count.set(7);
                if waits {
                    yield_now().await;
                }
                panic!("planted")
            });
            assert_eq!(spawn(call).await.unwrap_err().into_panic().downcast_ref(), Some(&"planted"));
        }
        assert_eq!(shards.call_all(async |count| Ok(count.get())).await?, [7; 3]);
        shards.stop(async |_| Ok(())).await
    }

    async fn a_timeout_does_not_interrupt_a_call() {
        let shards = Sharded::start(3, async |_| Ok((Notify::new(), Cell::new(false)))).await?;
        let call = shards.call_all(async |(gate, has_ended)| {
            gate.notified().await;
            Ok(has_ended.set(true))
        });
        assert!(timeout(Duration::from_millis(5), call).await.is_err());
        shards.call_all(async |(gate, _)| Ok(gate.notify_one())).await?;
        shards.stop(async |(_, has_ended)| Ok(assert!(has_ended.get()))).await
    }

    async fn messages_larger_than_the_bound_are_read_in_place() {
        let shards = Sharded::start(3, async |_| Ok(RefCell::new(0))).await?;
        let words = Words(vec!["a".repeat(1 << 20), "tea".into()]);
        let request = |number: u8| {
            shards.request([number], &words, async |_, words| {
                yield_now().await;
                Ok(format!("{} {}", words.0[0].len(), words.0[1]))
            })
        };
        for call in (0..6).map(request).collect::<Vec<_>>() {
            assert_eq!(call.await?, "1048576 tea");
        }
        Ok(())
    }

    async fn calls_that_are_always_ready_do_not_freeze_timers() {
        let shards = Sharded::start_on_each_core(async |_| Ok(())).await?;
        let busy = spawn(async move {
            for _ in 0..10_000_000 {
                shards.call_partition(0, async |()| Ok(())).await.unwrap();
            }
        });
        sleep(Duration::from_micros(100)).await;
        assert!(!busy.is_finished());
        busy.abort();
        Ok(())
    }
}

#[ringwise::test(cores = 2)]
async fn abandoned_calls_beyond_the_bound_do_not_pile_up() -> io::Result<()> {
    let shards = Sharded::start_on_each_core(async |_| Ok(())).await?;
    let alive = Arc::new(AtomicUsize::new(0));
    for _ in 0..50_000 {
        let value = Alive::new(&alive);
        drop(shards.call_partition(1, async move |()| Ok(drop(value))));
    }
    assert!(alive.load(Ordering::SeqCst) < 4200);
    shards.stop(async |()| Ok(())).await
}

/// Stored data depends on these values. They are the XXH64 test vectors of `state::hash`, modulo the number of partitions.
#[ringwise::test(seeds = 1)]
async fn partitions_of_keys_never_change() -> io::Result<()> {
    let shards = counters(1000).await?;
    let expected = [0xef46_db37_51d8_e999_u64, 0x44bc_2cf5_ad77_0999].map(|hash| (hash % 1000) as usize);
    assert_eq!(["", "abc"].map(|key| shards.partition_of(key)), expected);
    for partitions in [0, 65_537] {
        assert_eq!(counters(partitions).await.unwrap_err().kind(), ErrorKind::InvalidInput);
    }
    Ok(())
}

#[test]
fn the_end_of_the_runtime_drops_the_shards_and_fails_their_calls() {
    let alive = Arc::new(AtomicUsize::new(0));
    let own = alive.clone();
    let (shards, call) = block_on(async {
        let shards = Sharded::start(4, async move |_| Ok((Alive::new(&own), Core::current()))).await.unwrap();
        let call = shards.call_partition(1, async |_| pending::<io::Result<()>>().await);
        shards.call_partition(1, async |_| Ok(())).await.unwrap();
        (shards, call)
    })
    .unwrap();
    assert_eq!(alive.load(Ordering::SeqCst), 0);
    let results = block_on(async {
        [call.await, shards.call_partition(1, async |_| Ok(())).await, shards.stop(async |_| Ok(())).await]
    });
    assert_eq!(results.unwrap().map(|result| result.unwrap_err().kind()), [ErrorKind::NotConnected; 3]);
}

#[test]
fn the_end_of_main_waits_for_a_dropped_stop() {
    let finished = Arc::new(Mutex::new(0));
    let own = finished.clone();
    let main = async {
        let shards = counters(4).await.unwrap();
        drop(relay(&shards, 0, 4));
        drop(shards.stop(async move |count| {
            sleep(Duration::from_millis(10)).await;
            *own.lock().unwrap() += count.get();
            Ok(())
        }));
    };
    block_on(main).unwrap();
    assert_eq!(*finished.lock().unwrap(), 4);
}

#[test]
fn a_destructor_can_stop_shards_whose_calls_the_end_of_main_has_cancelled() {
    struct StopsOnDrop(Sharded<Cell<usize>>, Arc<AtomicUsize>);
    impl Drop for StopsOnDrop {
        fn drop(&mut self) {
            let finished = self.1.clone();
            drop(self.0.stop(async move |_| Ok(_ = finished.fetch_add(1, Ordering::SeqCst))));
        }
    }
    for is_busy in [false, true] {
        let finished = Arc::new(AtomicUsize::new(0));
        let main = async {
            let shards = counters(1).await.unwrap();
            let guard = StopsOnDrop(shards.clone(), finished.clone());
            spawn(async move {
                if is_busy {
                    loop {
                        guard.0.call_partition(0, async |_| Ok(())).await.unwrap();
                    }
                }
                guard.0.call_partition(0, async |_| pending::<io::Result<()>>().await).await.unwrap();
                drop(guard);
            });
            sleep(Duration::from_millis(5)).await;
        };
        ringwise::Builder::new().cores(1).block_on(main).unwrap();
        assert_eq!(finished.load(Ordering::SeqCst), 1);
    }
}

#[test]
fn tasks_that_keep_calling_do_not_make_a_shutdown_time_out() {
    let app = App::new().background(async |_| {
        let shards = Sharded::start_on_each_core(async |_| Ok(())).await?;
        for core in cores() {
            for partition in 0..shards.partitions() {
                let shards = shards.clone();
                spawn_on(core, async move || {
                    while partition != core.index()
                        && shards.call_partition(partition, async |()| Ok(())).await.is_ok()
                    {
                    }
                });
            }
        }
        Ok(())
    });
    sim::seeds(2).cores(8).run(app, |sim: &mut Simulation<AppService>| {
        sim.run_for(Duration::from_millis(5));
        sim.drain(NodeId(0));
        assert!(sim.run_within(Duration::from_millis(100), |sim| sim.drained(NodeId(0))));
    });
}

/// The end of `main` may reach one core only after another core has begun the stop.
#[ringwise::simulation(seeds = 100, cores = 3, faults = Faults { slow_lane: 500, ..Faults::none() })]
async fn the_end_of_main_does_not_cancel_a_stop_from_another_core(world: ringwise::world::World) {
    struct StopsOnDrop(Sharded<Cell<usize>>, Arc<AtomicUsize>);
    impl Drop for StopsOnDrop {
        fn drop(&mut self) {
            let finished = self.1.clone();
            drop(self.0.stop(async move |_| {
                sleep(Duration::from_millis(10)).await;
                Ok(_ = finished.fetch_add(1, Ordering::SeqCst))
            }));
        }
    }
    let finished = Arc::new(AtomicUsize::new(0));
    let own = finished.clone();
    let node = world.node("server", async move || {
        let guard = StopsOnDrop(counters(3).await.unwrap(), own.clone());
        spawn_on(CoreId(1), async move || {
            let _guard = guard;
            pending::<()>().await
        });
        sleep(Duration::from_millis(20)).await;
    });
    node.exited().await;
    assert_eq!(finished.load(Ordering::SeqCst), 3);
}

#[test]
fn handles_and_calls_are_send() {
    fn check<T: Send + Sync>() {}
    check::<Sharded<std::rc::Rc<()>>>();
    check::<Call<Cell<u8>>>();
}
