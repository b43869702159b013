//! Fuzzes the RDB reader, and the packed encodings in which dht stores the values that it has read.
#![no_main]

#[path = "../../systems/dht/tests/simulation/rdb_oracle.rs"]
mod rdb_oracle;

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| rdb_oracle::check(bytes));
