//! Fuzzes the HTTP server.
#![no_main]

#[path = "../../runtime/web/tests/processes/server_oracle.rs"]
mod server_oracle;

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| server_oracle::check(bytes));
