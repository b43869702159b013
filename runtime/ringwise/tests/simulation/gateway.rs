//! Tests a gateway and its backend: each order must get its own reply, and a refused order must have no effect.

mod program;

use crate::{SEEDS, WORK_TIME, ask, listen, pause, read_line, sleep_up_to, try_ask};
use ringwise::net::TcpStream;
use ringwise::sim::{Faults, Runs};
use ringwise::task::spawn;
use ringwise::time::{Duration, sleep, timeout};
use ringwise::world::{self, World};
use std::cell::RefCell;
use std::collections::BTreeSet;
use std::io;
use std::rc::Rc;

type Orders = Rc<RefCell<BTreeSet<String>>>;

#[test]
fn the_correct_gateway_passes() {
    world::run_in_parallel(settings(world::seeds(SEEDS)), test);
}

pub(crate) fn settings(runs: Runs) -> Runs {
    runs.faults(Faults::disastrous())
}

pub(crate) async fn test(world: World) {
    let executed = Orders::default();
    let own = executed.clone();
    world.node("backend", async move || listen(|gateway| execute(gateway, own.clone())).await);
    world.node("gateway", program::main);
    let refused = Orders::default();
    let client = spawn(client(refused.clone()));
    sleep(WORK_TIME).await;
    client.abort();
    world.stop_faults().await;
    world.connect("gateway:7000").await;
    let reply = timeout(Duration::from_secs(60), ask("gateway", "last\n")).await;
    assert!(reply.is_ok(), "a reply is missing, although the faults have ended");
    if let Some(order) = refused.borrow().intersection(&executed.borrow()).next() {
        panic!("a refused order was executed: {order}");
    }
}

async fn client(refused: Orders) {
    for order in (0..).map(|number: u64| number.to_string()) {
        match try_ask("gateway", format!("{order}\n")).await.as_deref() {
            Some("refused") => _ = refused.borrow_mut().insert(order),
            Some("unknown") | None => {}
            Some(receipt) => assert_eq!(receipt, order, "the reply belongs to another request"),
        }
        pause().await;
    }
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
