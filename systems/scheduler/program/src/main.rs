//! The program `scheduler`.

#![forbid(unsafe_code)]

use cli::process::allocator::MiMalloc;

#[global_allocator]
static ALLOCATOR: MiMalloc = MiMalloc;

fn main() -> ! {
    ringwise_scheduler::main()
}
