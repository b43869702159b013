//! When a call starts, what it inherits from its caller, and what happens after its caller has gone.

use super::counters;
use ringwise::app::Core;
use ringwise::shards::Sharded;
use ringwise::sim::Faults;
use ringwise::sync::Semaphore;
use ringwise::task::{Group, spawn, spawn_on, yield_now};
use ringwise::time::{Duration, sleep};
use ringwise::{Builder, CoreId};
use std::cell::{Cell, RefCell};
use std::future::poll_fn;
use std::io::{self, ErrorKind, Read as _, Write as _};
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::task::Poll;

everywhere! {
    async fn call_starts_only_after_its_caller_has_released_a_borrow() {
        thread_local!(static IS_BORROWED: Cell<bool> = const { Cell::new(false) });
        let shards = Sharded::start_on_each_core(async |_| Ok(Cell::new(0))).await?;
        IS_BORROWED.set(true);
        let [first, second] = [0, 1].map(|_| {
            shards.call_partition(0, async |count| Ok((IS_BORROWED.get(), count.replace(count.get() + 1))))
        });
        IS_BORROWED.set(false);
        assert_eq!([second.await?, first.await?], [(false, 1), (false, 0)]);
        Ok(())
    }

    async fn long_chain_of_calls_on_one_core_does_not_deepen_the_stack() {
        fn chain(shards: Sharded<()>, left: u32) -> ringwise::shards::Call<u32> {
            shards.clone().call_partition(0, async move |()| {
                Ok(if left == 0 { 0 } else { chain(shards, left - 1).await? + 1 })
            })
        }
        let shards = Sharded::start_on_each_core(async |_| Ok(())).await?;
        assert_eq!(chain(shards, 5000).await?, 5000);
        Ok(())
    }

    async fn calls_of_groups_keep_their_order_among_others() {
        let shards = counters(3).await?;
        let calls = Rc::new(RefCell::new(Vec::new()));
        let caller = || {
            let (shards, calls) = (shards.clone(), calls.clone());
            async move {
                for _ in 0..20 {
                    let call = shards.call_all(async |next| Ok(next.replace(next.get() + 1)));
                    calls.borrow_mut().push(call);
                    yield_now().await;
                }
            }
        };
        for task in [Group::new(50).spawn(caller()), Group::new(100).spawn(caller()), spawn(caller())] {
            task.await?;
        }
        for (number, call) in calls.take().into_iter().enumerate() {
            assert_eq!(call.await?, [number; 3]);
        }
        shards.stop(async |_| Ok(())).await
    }
}

#[ringwise::test(seeds = 1, cores = 2)]
async fn abandoned_calls_are_bounded_without_harm_to_other_calls() -> io::Result<()> {
    let shards = Sharded::start(4, async |_| Ok((Semaphore::new(0), Cell::new(0)))).await?;
    let wait = |partition| {
        shards.call_partition(partition, async |(gate, waiting)| {
            waiting.update(|count| count + 1);
            drop(gate.acquire().await);
            Ok(waiting.update(|count| count - 1))
        })
    };
    for core in [0, 1].map(CoreId) {
        let partitions = Vec::from_iter((0..4).filter(|partition| shards.core_of(*partition) == core));
        let [slow, healthy] = partitions[..] else { panic!("each core has two partitions") };
        for _ in 0..60 {
            let calls = Vec::from_iter((0..200).map(|_| wait(slow)));
            sleep(Duration::from_millis(100)).await;
            drop(calls);
        }
        assert_eq!(wait(slow).await.unwrap_err().kind(), ErrorKind::ResourceBusy);
        let open = |partition| {
            shards.call_partition(partition, async |(gate, waiting)| {
                gate.add_permits(1);
                Ok(waiting.get())
            })
        };
        open(healthy).await?;
        wait(healthy).await?;
        assert!((8192..9000).contains(&open(slow).await?));
        sleep(Duration::from_secs(1)).await;
        wait(slow).await?;
    }
    // No call was interrupted.
    shards.stop(async |(_, waiting)| Ok(assert_eq!(waiting.get(), 0))).await
}

/// Yields without a wait.
async fn yield_once() {
    let mut polls = 0..1;
    poll_fn(|cx| {
        polls.next().map_or(Poll::Ready(()), |_| {
            cx.waker().wake_by_ref();
            Poll::Pending
        })
    })
    .await;
}

#[ringwise::test(seeds = 3, cores = 2)]
async fn call_keeps_the_share_of_its_callers_group() -> io::Result<()> {
    let shards = Sharded::start_on_each_core(async |_| Ok(Cell::new(0))).await?;
    for core in [0, 1] {
        let own = shards.clone();
        let compaction = Group::new(10).spawn(async move {
            own.call_partition(core, async |steps| {
                while steps.get() < 2000 {
                    steps.update(|steps| steps + 1);
                    yield_once().await;
                }
                Ok(())
            })
            .await
        });
        let own = shards.clone();
        let foreground = spawn_on(CoreId(core as u16), async move || {
            let steps = || own.call_partition(core, async |steps| Ok(steps.get()));
            while steps().await? == 0 {
                sleep(Duration::from_micros(1)).await;
            }
            let before = steps().await?;
            for _ in 0..5000 {
                yield_once().await;
            }
            io::Result::Ok(steps().await? - before)
        });
        let steps = foreground.await??;
        assert!((450..=550).contains(&steps), "{steps}");
        compaction.await??;
    }
    Ok(())
}

#[ringwise::test(seeds = 1, cores = 2)]
async fn calls_of_a_group_delay_only_the_calls_of_their_shard() -> io::Result<()> {
    const CALLS: usize = 12_000;
    let shards = Sharded::start(4, async |_| Ok(())).await?;
    for core in [0, 1].map(CoreId) {
        let partitions = Vec::from_iter((0..4).filter(|partition| shards.core_of(*partition) == core));
        let [crowded, other] = partitions[..] else { panic!("each core has two partitions") };
        let (shards, started) = (shards.clone(), Arc::new(AtomicUsize::new(0)));
        let count = move |partition, step| {
            let started = started.clone();
            shards.call_partition(partition, async move |()| Ok(started.fetch_add(step, Relaxed)))
        };
        let in_group = count.clone();
        let calls = Group::new(1)
            .spawn(async move { Vec::from_iter((0..CALLS).map(|_| in_group(crowded, 1))) })
            .await?;
        assert!(count(other, 0).await? < CALLS / 2);
        assert_eq!(count(crowded, 0).await?, CALLS);
        for (number, call) in calls.into_iter().enumerate() {
            assert_eq!(call.await?, number);
        }
    }
    shards.stop(async |()| Ok(())).await
}

#[ringwise::test(seeds = 1)]
async fn endless_chains_of_calls_let_timers_run() {
    const STEPS_MAX: usize = 200_000;
    fn chain(steps: Arc<AtomicUsize>) {
        if steps.fetch_add(1, Relaxed) < STEPS_MAX {
            drop(Core::current().call(CoreId(0), move |()| chain(steps)));
        }
    }
    let steps = Arc::new(AtomicUsize::new(0));
    // These are more calls than a lane holds.
    (0..5000).for_each(|_| chain(steps.clone()));
    sleep(Duration::from_micros(1)).await;
    assert!(steps.swap(STEPS_MAX, Relaxed) < STEPS_MAX);
}

#[test]
fn metrics_count_calls_groups_and_requests_for_files() {
    // No other process uses this host, and the kernel never assigns this port.
    let [_, high, middle, low] = std::process::id().to_be_bytes();
    let address = std::net::SocketAddr::from(([127, high | 0x80, middle, low], 4711));
    let scrape = move || {
        let mut server = std::net::TcpStream::connect(address)?;
        server.write_all(b"GET / HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n")?;
        let mut text = String::new();
        server.read_to_string(&mut text).map(|_| text)
    };
    let main = async {
        let shards = Sharded::start_on_each_core(async |_| Ok(())).await?;
        drop(shards.call_partition(1, async |()| std::future::pending::<io::Result<()>>().await));
        shards.call_all(async |()| Ok(())).await?;
        Group::new(10).spawn(async {}).await?;
        ringwise::fs::metadata("/missing/file").await.unwrap_err();
        ringwise::spawn_blocking(scrape).await?
    };
    let text = Builder::new().cores(2).metrics(address).block_on(main).unwrap().unwrap();
    let sum = |name: &str| -> f64 {
        let lines = text.lines().filter(|line| !line.starts_with('#') && line.contains(name));
        lines.map(|line| line.rsplit(' ').next().unwrap().parse::<f64>().unwrap()).sum()
    };
    let names = [
        "own_core",
        "other_core",
        "calls_waiting",
        "calls_abandoned",
        "group_polls",
        "file_requests_total",
        "file_request_errors",
    ];
    assert_eq!(names.map(sum), [1.0, 2.0, 1.0, 1.0, 1.0, 1.0, 1.0], "{text}");
    assert!(sum("app_group_busy_seconds_total") > 0.0, "{text}");
}
