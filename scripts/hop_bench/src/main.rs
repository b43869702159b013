//! Measures round trips between two cores over the reactor's channels (lanes) and over other channels.
//!
//! Each kind of channel is called a variant. Every variant carries the same 64-byte request in the reactor's message format (an envelope),
//! and uses the same closed loop. Requests are serialized with rkyv and read in place. A receiver that polls is fast but occupies a whole
//! core. The name of each variant therefore includes how its receiver waits, and only variants that wait in the same way are comparable.
//!
//! `hop_bench --cores A,B --seconds S --rounds N` prints a line of JSON for each variant, load and round.

mod lanes;
mod message;
mod polled;
mod waited;
mod workload;

use std::time::Duration;
use workload::{Outcome, Workload};

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// The loads to measure. Each pair holds the number of messages in flight and the number of messages per envelope.
const LOADS: [(usize, usize); 3] = [(1, 1), (1024, 1), (1024, 32)];
/// How long a core polls before it sleeps, in the spinning variants.
const SPIN: Duration = Duration::from_millis(1);

/// A variant's name and the function that runs it.
type Variant = (&'static str, fn(Workload) -> Outcome);

/// The variants, in the order in which they run.
const VARIANTS: [Variant; 9] = [
    ("lanes of the reactor, sleeping", |workload| lanes::run(workload, Duration::ZERO)),
    ("lanes of the reactor, spinning 1 ms", |workload| lanes::run(workload, SPIN)),
    ("glommio shared_channel, sleeping", |workload| waited::glommio(workload, Duration::ZERO)),
    ("glommio shared_channel, spinning 1 ms", |workload| waited::glommio(workload, SPIN)),
    ("tokio mpsc, sleeping", waited::tokio),
    ("tokio mpsc, polled", polled::tokio),
    ("crossbeam, polled", polled::crossbeam),
    ("rtrb, polled", polled::rtrb),
    ("flume, polled", polled::flume),
];

fn main() {
    let words: Vec<String> = std::env::args().collect();
    let given = |name: &str| {
        let index = words.iter().position(|word| word == name)?;
        words.get(index + 1).cloned()
    };
    let number = |name: &str, default: u64| {
        given(name)
            .map_or(default, |word| word.parse().unwrap_or_else(|_| usage_error(&format!("{name} {word}"))))
    };
    let cores: Vec<usize> = match given("--cores") {
        Some(listed) => listed.split(',').filter_map(|core| core.parse().ok()).collect(),
        None => reactor::allowed_cores(),
    };
    let [asker, answerer, ..] = cores[..] else { usage_error("two cores are needed: --cores A,B") };
    let seconds = Duration::from_secs(number("--seconds", 1));
    for round in 0..number("--rounds", 3) {
        for (window, batch) in LOADS {
            for (way, run) in VARIANTS {
                let mut line = run(Workload { asker, answerer, window, batch, duration: seconds });
                line["way"] = way.into();
                line["round"] = round.into();
                println!("{line}");
            }
        }
    }
}

fn usage_error(what: &str) -> ! {
    eprintln!("hop_bench: {what}. Usage: hop_bench [--cores A,B] [--seconds S] [--rounds N]");
    std::process::exit(2);
}
