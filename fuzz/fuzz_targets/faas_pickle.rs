//! Fuzzes the pickle scanner.
#![no_main]

#[path = "../../systems/faas/tests/integration/pickle_oracle.rs"]
mod pickle_oracle;

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| pickle_oracle::check(bytes));
