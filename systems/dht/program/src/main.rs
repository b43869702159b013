//! The program `dht`.

mod allocator;

fn main() -> ! {
    // This delay is a trade-off. Freed pages stay resident for this long, so with a long delay, resident memory exceeds the
    // size of the data when values are replaced by values of other sizes. A shorter delay would cause more page faults under
    // steady load, because pages of buffers that are about to be reused would also be returned to the operating system.
    allocator::set_purge_delay_ms(25);
    serve::dht::main()
}
