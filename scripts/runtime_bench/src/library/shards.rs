//! The cases of `shards`. A call increments a count in a map.

use super::{Result, Shards, repeat};
use std::rc::Rc;

const HERE: usize = 0;
const ELSEWHERE: usize = 1;

cases! { count;
    "shards-local-1" => call(HERE, 1, count, 0).await?,
    "shards-local-16" => call(HERE, 16, count, 0).await?,
    "shards-remote-1" => call(ELSEWHERE, 1, count, 0).await?,
    "shards-remote-16" => call(ELSEWHERE, 16, count, 0).await?,
    "shards-remote-256" => call(ELSEWHERE, 256, count, 0).await?,
    "shards-remote-bytes" => call(ELSEWHERE, 64, count, 300).await?,
    "shards-all" => with_shards(16, count, async |shards, number| shards.call_all(number).await).await?,
}

/// Makes calls that each carry a vector of this many bytes.
async fn call(partition: usize, callers: u64, count: u64, bytes: usize) -> Result {
    with_shards(callers, count, async move |shards, number| {
        // With AVX-512, a `memset` of no bytes at a dangling address takes longer than a call.
        let payload = if bytes == 0 { Vec::new() } else { vec![1; bytes] };
        assert!(shards.call(partition, number, payload).await? > 0);
        Ok(())
    })
    .await
}

async fn with_shards(
    callers: u64,
    count: u64,
    operation: impl AsyncFn(&Shards, u64) -> Result + Copy + 'static,
) -> Result {
    let shards = Rc::new(Shards::start().await?);
    let shared = shards.clone();
    repeat(callers, count, async move |number| operation(&shared, number).await).await?;
    shards.stop().await
}
