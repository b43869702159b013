//! Tests the real `dht` process.

mod guards;
mod memory;
mod operator;
mod same_port;
mod serving;

const PROGRAM: &str = env!("CARGO_BIN_EXE_dht");
