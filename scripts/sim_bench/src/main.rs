//! Runs the same test of a key-value store in Ringwise's simulator and in turmoil.
//!
//! Each line of the input has a number of seeds, and the longest pause between two requests of a client in milliseconds. The program
//! prints `done` after those seeds.

mod on_ringwise;
mod on_turmoil;

use std::error::Error;
use std::time::Duration;
use std::{env, io};

/// The delay of each packet. turmoil's default tick cannot represent a shorter one.
const LATENCY: Duration = Duration::from_millis(1);
const CRASH_AT: Duration = Duration::from_millis(100);
const DOWNTIME: Duration = Duration::from_millis(20);

fn main() -> Result<(), Box<dyn Error>> {
    let run = match env::args().nth(1).as_deref() {
        Some("ringwise") => on_ringwise::run,
        Some("turmoil") => on_turmoil::run,
        _ => return Err("usage: echo SEEDS PAUSE_MILLIS | sim_bench ringwise|turmoil".into()),
    };
    for line in io::stdin().lines() {
        let line = line?;
        let (seeds, pause_millis_max) = line.split_once(' ').ok_or("each line needs two numbers")?;
        run(seeds.parse()?, pause_millis_max.parse()?);
        println!("done");
    }
    Ok(())
}
