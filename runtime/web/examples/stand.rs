//! Runs this crate's test service as a process, for tests with real HTTP clients.
//!
//! It prints its listen address on one line and serves until SIGTERM. With the argument `patient`, it uses the server's
//! default limits instead of the short timeouts that the tests in `tests/processes/transcripts` need.
#![allow(dead_code, clippy::disallowed_methods, reason = "the modules are shared with the tests")]

#[path = "../tests/processes/real.rs"]
mod real;
#[path = "../tests/processes/stand.rs"]
mod stand;

fn main() {
    real::serve(stand::limits_of(std::env::args().nth(1).as_deref()))
}
