//! The program `dht`.

mod allocator;

fn main() -> ! {
    // Freed pages stay resident for this delay, so resident memory exceeds the size of the data while value sizes change. A
    // shorter delay would cause more page faults under steady load, because the pages of buffers would be returned too.
    allocator::set_purge_delay_ms(25);
    serve::dht::main()
}
