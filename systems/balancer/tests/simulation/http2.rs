//! Tests the translation of HTTP/2 with random frames. scripts/clients/balancer_http2.py tests it with real peers.

use super::smuggling_oracle::check;
use machine::Seed;
use sim::for_seeds;

#[test]
fn http2_frames_cannot_smuggle_a_request() {
    // Each run of seven zero bytes makes `check` send one valid request. Counting all ten shows that `check`
    // really sees the replica's input.
    assert_eq!(check(&[0; 70]), 10);
    for_seeds(300, |seed| {
        let mut input = [0; 400];
        Seed::new(seed).stream("frames").fill(&mut input);
        check(&input);
    });
}
