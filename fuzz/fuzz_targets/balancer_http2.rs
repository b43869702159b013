//! Fuzzes the translation of HTTP/2 requests to HTTP/1.1. Nothing may panic, and every request that a replica receives must match a request
//! that the client sent on one of its HTTP/2 streams.
#![no_main]

#[path = "../../systems/balancer/tests/simulation/smuggling_oracle.rs"]
mod smuggling_oracle;

libfuzzer_sys::fuzz_target!(|data: &[u8]| {
    smuggling_oracle::check(data);
});
