//! Tests the translation from HTTP/2 to HTTP/1.1 with random frames. `tests/balancer/test_http2.py` tests HTTP/2 with real peers.

use super::smuggling_oracle::check;
use machine::Seed;
use sim::for_seeds;

#[test]
fn http2_frames_cannot_smuggle_a_request() {
    // Every seven zero bytes make `check` send one valid request, so 70 bytes send ten. This assertion shows that `check`
    // really sees the requests that reach the replica.
    assert_eq!(check(&[0; 70]), 10);
    for_seeds(300, |seed| {
        let mut input = [0; 400];
        Seed::new(seed).stream("frames").fill(&mut input);
        check(&input);
    });
}

#[test]
fn fuzz_corpus_passes() {
    crate::corpus_files::replay("balancer_http2", check);
}
