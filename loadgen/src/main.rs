//! The program `loadgen`.

use std::process::ExitCode;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    reactor::fit_default_cores(reactor::MEMORY_PER_CORE);
    loadgen::main()
}
