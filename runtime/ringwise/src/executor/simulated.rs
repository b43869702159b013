//! Connects a simulated core to the simulator's sandbox.

/// Makes the clocks of `std` agree with the library's, and the choices of tokio follow the seed.
pub(super) fn adopt_core() {
    sim::host::adopt_library(reactor::clock::origin, draw_from_tokio);
}

/// A receiver that begins to wait draws one number from the generator that `tokio::select!` uses too, if tokio has that generator.
fn draw_from_tokio() {
    #[cfg(feature = "test")]
    {
        use std::task::{Context, Waker};
        let (_sender, mut receiver) = tokio::sync::watch::channel(());
        let _ = std::pin::pin!(receiver.changed()).poll(&mut Context::from_waker(Waker::noop()));
    }
}
