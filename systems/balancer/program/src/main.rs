//! The program `balancer`.

#![forbid(unsafe_code)]

use cli::process::allocator::{self, Unpadded};

#[global_allocator]
static ALLOCATOR: Unpadded = Unpadded;

fn main() -> ! {
    // Bodies are forwarded in chunks of many different sizes. With the default delay, the allocator would keep the memory of
    // all chunks that were freed during the last second.
    allocator::set_purge_delay_ms(10);
    reactor::fit_default_cores(reactor::MEMORY_PER_CORE);
    ringwise_balancer::main()
}
