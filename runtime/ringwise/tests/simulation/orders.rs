//! Tests that the seeds vary each order that the runtime does not promise, and keep those that it does. Only the last test injects faults.

use crate::listen;
use ringwise::fs;
use ringwise::net::TcpStream;
use ringwise::shards::Sharded;
use ringwise::sim::Faults;
use ringwise::task::{Group, cores, current_core, spawn, spawn_blocking, spawn_on};
use ringwise::time::{Duration, Instant, sleep, sleep_until};
use ringwise::world::{self, World};
use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::rc::Rc;
use std::sync::{Arc, Mutex};

const SECOND: Duration = Duration::from_secs(1);

/// The numbers that the code under test has recorded, in order.
#[derive(Clone, Default)]
struct Marks(Arc<Mutex<Vec<usize>>>);

impl Marks {
    fn push(&self, number: usize) {
        self.0.lock().unwrap().push(number);
    }
}

/// Returns the different results of a program on three cores. `client` runs meanwhile in the test.
fn outcomes(
    program: impl AsyncFn(Marks) + Copy + 'static,
    client: impl AsyncFn(World) + 'static,
) -> BTreeSet<Vec<usize>> {
    let outcomes = Rc::new(RefCell::new(BTreeSet::new()));
    let own = outcomes.clone();
    world::run(world::seeds(300).cores(3), async move |world| {
        let marks = Marks::default();
        let shared = marks.clone();
        world.node("server", async move || {
            program(shared.clone()).await;
            sleep(10 * SECOND).await;
        });
        client(world).await;
        sleep(2 * SECOND).await;
        own.borrow_mut().insert(marks.0.lock().unwrap().clone());
    });
    outcomes.take()
}

/// Starts `step` for the numbers 0 to 2, and counts the orders in which they end.
fn count_orders(step: impl AsyncFn(usize) + Copy + 'static) -> usize {
    let program = async move |marks: Marks| {
        for (number, marks) in (0..3).map(|number| (number, marks.clone())) {
            spawn(async move {
                step(number).await;
                marks.push(number);
            });
        }
    };
    outcomes(program, async |_| {}).len()
}

#[test]
fn equal_deadlines_expire_in_any_order() {
    let program = async |marks: Marks| {
        let deadline = Instant::now() + SECOND;
        for (number, marks) in (0..3).map(|number| (number, marks.clone())) {
            spawn(async move {
                sleep_until(deadline).await;
                marks.push(number);
            });
            sleep(SECOND / 10).await;
        }
    };
    assert_eq!(outcomes(program, async |_| {}).len(), 6);
}

#[test]
fn the_tasks_of_a_group_run_in_any_order() {
    let program = async |marks: Marks| {
        let group = Group::new(10);
        let [first, second, third] = [(); 3].map(|()| marks.clone());
        group.spawn(async move { first.push(0) });
        group.spawn(async move {
            second.push(1);
            spawn(async move { third.push(2) });
        });
    };
    assert_eq!(outcomes(program, async |_| {}), [vec![0, 1, 2], vec![1, 0, 2], vec![1, 2, 0]].into());
}

#[test]
fn closures_files_and_messages_overtake_each_other() {
    let step = async |number| match number {
        0 => spawn_blocking(|| ()).await.unwrap(),
        1 => fs::write("file", "apples").await.unwrap(),
        _ => spawn_on(cores().last().unwrap(), async || ()).await.unwrap(),
    };
    assert_eq!(count_orders(step), 6);
}

#[test]
fn a_chain_of_writes_overtakes_a_single_one() {
    let step = async |number: usize| {
        for _ in 0..[1, 4, 4][number] {
            fs::write(number.to_string(), "apples").await.unwrap();
        }
    };
    assert_eq!(count_orders(step), 6);
}

#[test]
fn a_reply_from_another_core_overtakes_a_ready_task() {
    let program = async |marks: Marks| {
        sleep(SECOND).await;
        let own = marks.clone();
        spawn(async move { own.push(0) });
        let reply = spawn_on(cores().last().unwrap(), async || ());
        reply.await.unwrap();
        marks.push(1);
    };
    assert_eq!(outcomes(program, async |_| {}).len(), 2);
}

#[test]
fn any_core_gets_a_connection() {
    let program = async |marks: Marks| {
        for (core, marks) in cores().map(|core| (core, marks.clone())) {
            let serve = move |_| {
                marks.push(current_core().index());
                async { Ok(()) }
            };
            spawn_on(core, || listen(serve));
        }
    };
    let client = async |world: World| {
        sleep(SECOND).await;
        world.connect("server:7000").await;
    };
    assert_eq!(outcomes(program, client).len(), 3);
}

#[test]
fn input_is_cut_near_both_ends_and_between_them() {
    let program = async |marks: Marks| {
        let serve = |mut client: TcpStream| {
            let marks = marks.clone();
            async move {
                let mut total = 0;
                while let Some(chunk) = client.next_chunk().await? {
                    total += chunk.len();
                    marks.push(total);
                }
                Ok(())
            }
        };
        listen(serve).await.unwrap();
    };
    let client = async |world: World| {
        let mut stream = world.connect("server:7000").await;
        stream.write_all(&[0; 1000]).await.unwrap();
    };
    let cuts = BTreeSet::from_iter(outcomes(program, client).into_iter().flatten());
    for part in [1..13, 300..700, 988..1000] {
        assert!(cuts.range(part.clone()).next().is_some(), "no cut in {part:?}");
    }
}

#[test]
fn calls_from_one_core_to_one_shard_keep_their_order() {
    for partition in 0..2 {
        let program = async move |marks: Marks| {
            let shards = Sharded::start_on_each_core(async |_| Ok(())).await.unwrap();
            let calls = (0..5).map(|number| {
                let marks = marks.clone();
                shards.call_partition(partition, async move |()| {
                    marks.push(number);
                    Ok(())
                })
            });
            for call in Vec::from_iter(calls) {
                call.await.unwrap();
            }
        };
        assert_eq!(outcomes(program, async |_| {}), [vec![0, 1, 2, 3, 4]].into());
    }
}

#[test]
fn random_power_cuts_interrupt_a_brief_recovery() {
    let count_interruptions = |varies_order| {
        let interruptions = Rc::new(Cell::new(0));
        let own = interruptions.clone();
        let faults = Faults { cut_power: true, blow_every: 2 * SECOND, ..Faults::none() };
        world::run(world::seeds(20).faults(faults).vary_order(varies_order), async move |world| {
            let (interruptions, is_recovering) = (own.clone(), Cell::new(false));
            world.node("server", async move || {
                interruptions.update(|count| count + u32::from(is_recovering.replace(true)));
                fs::write("new", "apples").await.unwrap();
                fs::rename("new", "file").await.unwrap();
                is_recovering.set(false);
                sleep(100 * SECOND).await;
            });
            sleep(60 * SECOND).await;
        });
        interruptions.get()
    };
    let [aimed, random] = [true, false].map(count_interruptions);
    assert!(aimed >= 20 && aimed > 4 * random, "{aimed} and {random}");
}
