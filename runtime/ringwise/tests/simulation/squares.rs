//! Tests a server with pipelined requests: each must get its own reply, in order.

mod program;

use crate::{SEEDS, read_line, sleep_up_to};
use ringwise::sim::{Faults, Runs};
use ringwise::task::random;
use ringwise::time::{Duration, timeout};
use ringwise::world::{self, World};

#[test]
fn the_correct_squares_pass() {
    world::run_in_parallel(settings(world::seeds(SEEDS)), test);
}

pub(crate) fn settings(runs: Runs) -> Runs {
    runs.faults(Faults::rough()).cores(3)
}

pub(crate) async fn test(world: World) {
    world.node("squares", program::main);
    let mut stream = world.connect("squares:7000").await;
    for first in [0, 100, 200, 300] {
        let numbers = first..=first + random() % 6;
        for digits in numbers.clone().map(|number| number.to_string()) {
            stream.write_all(&[&[digits.len() as u8], digits.as_bytes()].concat()).await.unwrap();
            if random().is_multiple_of(2) {
                sleep_up_to(1).await;
            }
        }
        for number in numbers {
            let reply = timeout(Duration::from_secs(10), read_line(&mut stream)).await;
            let reply = reply.ok().and_then(Result::ok).expect("a reply is missing");
            assert_eq!(reply, (number * number).to_string(), "the reply belongs to another request");
        }
    }
}
