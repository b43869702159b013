//! Tests the real `scheduler` process.

mod guards;
mod ordinary_user;

const PROGRAM: &str = env!("CARGO_BIN_EXE_scheduler");
