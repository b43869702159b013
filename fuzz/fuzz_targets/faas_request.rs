//! Fuzzes the request bodies of faas.
#![no_main]

#[path = "../../systems/faas/tests/integration/request_oracle.rs"]
mod request_oracle;

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| request_oracle::check(bytes));
