//! The program `balancer`.

mod allocator;

fn main() -> ! {
    // Bodies are forwarded in chunks of all sizes, and by default the allocator would retain a second's worth of them.
    allocator::set_purge_delay_ms(10);
    serve::balancer::main()
}
