//! A durable message broker with partitions on pinned cores. `guide/broker.md` builds it step by step, and describes its protocol.
//!
//! ```text
//! cargo run --example broker -- 127.0.0.1:7000 data 4
//! printf 'PUB prices tea 3 euros\nREAD prices 0\n' | nc -N 127.0.0.1 7000
//! ```

mod import;
mod log;
mod server;
#[cfg(test)]
mod tests;

use std::{env, num::NonZeroU16, process, str::FromStr};

#[ringwise::main(pinned, cores = argument(3, "2"))]
async fn main() -> ringwise::Result {
    let config = server::Config {
        address: argument(1, "127.0.0.1:7000"),
        directory: argument(2, "data"),
        partitions: argument::<NonZeroU16>(4, "16").get().into(),
        segment_bytes: argument(5, "8388608"),
    };
    Ok(server::serve(config).await?)
}

fn argument<T: FromStr>(position: usize, default: &str) -> T {
    env::args().nth(position).as_deref().unwrap_or(default).parse().unwrap_or_else(|_| {
        eprintln!("usage: broker [ADDRESS [DIRECTORY [CORES [PARTITIONS [SEGMENT_BYTES]]]]]");
        process::exit(2)
    })
}
