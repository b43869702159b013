//! Tests the real `balancer` process.

mod guards;
mod same_port;
mod serving;

const PROGRAM: &str = env!("CARGO_BIN_EXE_balancer");
