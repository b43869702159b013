//! The program `scheduler`. It uses the system's allocator, because mimalloc's huge pages would cost each idle process 8 MB.

#![forbid(unsafe_code)]

fn main() -> ! {
    ringwise_scheduler::main()
}
