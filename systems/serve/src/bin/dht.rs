//! The program `dht`.

mod allocator;

fn main() -> ! {
    // While value sizes change, resident memory exceeds the data by what is freed in this time. A shorter delay would
    // cost a steady server more page faults, because its buffers would be returned too.
    allocator::set_purge_delay_ms(25);
    serve::dht::main()
}
