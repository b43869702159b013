//! Tests the real `faas` process.

mod guards;
mod ordinary_user;
mod same_port;

const PROGRAM: &str = env!("CARGO_BIN_EXE_faas");
