//! Tests a gateway whose backend is paused or loses power: each order must get its own reply, and a refused order must have no effect.

mod program;

use crate::{SEEDS, ask, listen, random_duration, read_line, sleep_up_to};
use ringwise::net::TcpStream;
use ringwise::sim::Runs;
use ringwise::task::{random, spawn};
use ringwise::time::{Duration, sleep, timeout};
use ringwise::world::{self, Node, World};
use std::cell::RefCell;
use std::collections::BTreeSet;
use std::io;
use std::rc::Rc;

type Orders = Rc<RefCell<BTreeSet<String>>>;

#[test]
fn the_correct_gateway_passes() {
    world::run(settings(world::seeds(SEEDS)), test);
}

pub(crate) fn settings(runs: Runs) -> Runs {
    runs
}

pub(crate) async fn test(world: World) {
    let executed = Orders::default();
    let own = executed.clone();
    let backend = world.node("backend", async move || listen(|gateway| execute(gateway, own.clone())).await);
    world.node("gateway", program::main);
    world.connect("gateway:7000").await;
    spawn(disturb(backend));
    let mut refused = BTreeSet::new();
    for order in (0..30).map(|number| number.to_string()) {
        let reply = timeout(Duration::from_secs(60), ask("gateway", format!("{order}\n"))).await;
        match reply.expect("a reply is missing").unwrap().as_str() {
            "refused" => _ = refused.insert(order),
            "unknown" => {}
            receipt => assert_eq!(receipt, order, "the reply belongs to another request"),
        }
    }
    sleep(Duration::from_secs(1)).await;
    assert!(refused.is_disjoint(&executed.borrow()), "a refused order was executed");
}

/// The backend repeats each order as its receipt.
async fn execute(mut gateway: TcpStream, executed: Orders) -> io::Result<()> {
    loop {
        let order = read_line(&mut gateway).await?;
        executed.borrow_mut().insert(order.clone());
        sleep_up_to(2).await;
        gateway.write_all(format!("{order}\n").as_bytes()).await?;
    }
}

async fn disturb(backend: Node) {
    for _ in 0..3 {
        sleep_up_to(30).await;
        if random().is_multiple_of(2) {
            backend.pause(random_duration(50)).await;
        } else {
            backend.power_cut().await;
            backend.restart().await;
        }
    }
}
