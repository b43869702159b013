//! The program `dht`.

#![forbid(unsafe_code)]

use cli::process::allocator::{self, Unpadded};

#[global_allocator]
static ALLOCATOR: Unpadded = Unpadded;

fn main() -> ! {
    // This delay is a trade-off. Freed pages stay resident for this long, so with a long delay, resident memory exceeds the
    // size of the data when values are replaced by values of other sizes. A shorter delay would cause more page faults under
    // steady load, because pages of buffers that are about to be reused would also be returned to the operating system.
    allocator::set_purge_delay_ms(25);
    allocator::split_first_huge_pages();
    allocator::start_with_small_pages(128 << 20);
    reactor::fit_default_cores(reactor::MEMORY_PER_CORE);
    ringwise_dht::main()
}
