//! The program `waves`.

#![forbid(unsafe_code)]

use cli::process::allocator::MiMalloc;

#[global_allocator]
static ALLOCATOR: MiMalloc = MiMalloc;

fn main() -> ! {
    reactor::fit_default_cores(reactor::MEMORY_PER_CORE);
    ringwise_waves::main()
}
