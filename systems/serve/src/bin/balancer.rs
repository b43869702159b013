//! The program `balancer`.

mod allocator;

fn main() -> ! {
    // Bodies pass in pieces of all sizes, and the allocator would keep a second's worth of them.
    allocator::set_purge_delay_ms(10);
    serve::balancer::main()
}
