//! The program `faas`.

#![forbid(unsafe_code)]

use cli::process::allocator::MiMalloc;

#[global_allocator]
static ALLOCATOR: MiMalloc = MiMalloc;

fn main() -> ! {
    // Each core also has a worker with its Python processes.
    reactor::fit_default_cores(2 * reactor::MEMORY_PER_CORE);
    ringwise_faas::main()
}
