//! The program `balancer`.

#![forbid(unsafe_code)]

use cli::process::allocator::{self, Unpadded};

#[global_allocator]
static ALLOCATOR: Unpadded = Unpadded;

fn main() -> ! {
    // Bodies are forwarded in chunks of many different sizes. With the default delay, the allocator would keep the memory of
    // all chunks that were freed during the last second.
    allocator::set_purge_delay_ms(10);
    // The heap grows further mainly for slow clients. Their buffers are scattered, so huge pages would add about 50 MiB for 1,000 of them.
    allocator::use_small_pages(32 << 20..512 << 20);
    reactor::fit_default_cores(reactor::MEMORY_PER_CORE);
    ringwise_balancer::main()
}
