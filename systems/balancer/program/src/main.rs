//! The program `balancer`.

#![forbid(unsafe_code)]

use cli::process::allocator::{self, Unpadded};
use rustix::process::{Resource, getrlimit};

/// The receive buffers and stacks of a core take 24 MiB of `ulimit -d`, and most of that limit must remain for clients.
const DATA_PER_CORE: u64 = 64 << 20;

#[global_allocator]
static ALLOCATOR: Unpadded = Unpadded;

fn main() -> ! {
    // Bodies are forwarded in chunks of many different sizes. With the default delay, the allocator would keep the memory of
    // all chunks that were freed during the last second.
    allocator::set_purge_delay_ms(10);
    // Buffers are scattered over the heap, so huge pages would add about 20 MB, and another 50 MiB for 1,000 slow clients.
    allocator::use_small_pages(0..512 << 20);
    reactor::fit_default_cores(reactor::MEMORY_PER_CORE);
    if let Some(bytes) = getrlimit(Resource::Data).current {
        reactor::limit_default_cores((bytes / DATA_PER_CORE) as usize, Some("ulimit -d"));
    }
    ringwise_balancer::main()
}
