//! Fuzzes the parser of chunked bodies.
#![no_main]

#[path = "../../runtime/wire/tests/wire/http/body_oracle.rs"]
mod body_oracle;

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| body_oracle::check(bytes));
