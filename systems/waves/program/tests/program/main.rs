//! Tests the real `waves` process.

mod guards;
mod ordinary_user;
mod same_port;
mod serving;

const PROGRAM: &str = env!("CARGO_BIN_EXE_waves");
