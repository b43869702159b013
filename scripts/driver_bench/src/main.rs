//! Compares ways of driving io_uring: how data is received and sent, how the ring is set up, and the sizes of buffers
//! and batches.
//!
//! A server on one core counts requests and replies to each with the same 39 bytes. A closed-loop client runs on
//! another core. Each combination of settings is called a variant. Nothing else changes between measurements, so differences in the
//! server's CPU time per request are due to the variant. These differences amount to a few percent, and the machine's speed varies by more
//! than that over time. Each round therefore measures all variants one after another, and only ratios within a round are meaningful.
//!
//! `driver_bench --cores A,B --milliseconds MS --rounds N [--only WORDS]` prints a line of JSON for each variant, load
//! and round.

mod client;
mod pool;
mod ring;
mod server;
mod variant;

use client::Load;
use std::time::Duration;
use variant::{VARIANTS, Variant};

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// The loads to measure.
const LOADS: [Load; 4] = [
    Load { connections: 50, pipeline: 1 },
    Load { connections: 50, pipeline: 16 },
    Load { connections: 1000, pipeline: 1 },
    // Both ends are in this process, so each connection takes two descriptors. This count is near the maximum for a
    // limit of 20,000 descriptors.
    Load { connections: 9000, pipeline: 1 },
];

/// The seed for shuffling the variants.
const SEED: u64 = 0x9e37_79b9_7f4a_7c15;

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
    let listed = given("--cores").unwrap_or_else(|| "0,1".to_owned());
    let cores: Vec<usize> = listed.split(',').filter_map(|core| core.parse().ok()).collect();
    let [server_core, client_core] = cores[..] else { usage_error("two cores are needed: --cores A,B") };
    let seconds = Duration::from_millis(number("--milliseconds", 1500));
    let only = given("--only").unwrap_or_default();
    let mut variants: Vec<Variant> =
        VARIANTS.into_iter().filter(|variant| variant.name.contains(&only)).collect();
    let mut draw = SEED;
    for round in 0..number("--rounds", 3) {
        for load in LOADS {
            shuffle(&mut variants, &mut draw);
            for variant in &variants {
                let server = server::start(*variant, server_core);
                let mut line = client::run(server, load, client_core, seconds);
                line["way"] = variant.name.into();
                line["round"] = round.into();
                println!("{line}");
            }
        }
    }
}

/// Shuffles the variants, because each measurement affects the next. The sequence is the same in every run.
fn shuffle(variants: &mut [Variant], draw: &mut u64) {
    for index in (1..variants.len()).rev() {
        // xorshift64 (Marsaglia 2003).
        *draw ^= *draw << 13;
        *draw ^= *draw >> 7;
        *draw ^= *draw << 17;
        variants.swap(index, (*draw % (index as u64 + 1)) as usize);
    }
}

fn usage_error(what: &str) -> ! {
    eprintln!(
        "driver_bench: {what}. Usage: driver_bench [--cores A,B] [--milliseconds MS] [--rounds N] [--only WORDS]"
    );
    std::process::exit(2);
}
