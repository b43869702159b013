//! The combinations of io_uring settings that are compared. The name of each variant describes how it differs from the settings that the
//! reactor uses.

/// How data is received.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Receive {
    /// One multishot receive operation per connection, with one buffer per completion.
    Multishot,
    /// Multishot, and one completion may fill several buffers.
    Bundle,
    /// Multishot, and successive completions share a buffer until it is full.
    Incremental,
    /// A new receive operation is submitted after each completion.
    OneShot,
}

/// How replies are sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Send {
    /// After all available completions have been processed, one system call is made for each connection that has
    /// pending replies.
    Direct,
    /// Replies are sent with a system call immediately after each receive completion.
    AtOnce,
    /// Replies are sent through io_uring, with one submission entry for each connection that has pending replies.
    Entry,
    /// Like `Entry`, but connections are registered files instead of descriptors.
    EntryOfRegistered,
}

/// Determines when the kernel runs its task work, which finishes an operation and posts the completion.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Setup {
    /// When the thread asks for completions (SINGLE_ISSUER, DEFER_TASKRUN).
    Deferred,
    /// At the next system call (COOP_TASKRUN).
    Cooperative,
    /// At once, by interrupting the thread.
    Plain,
}

/// One combination of settings.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Variant {
    pub(crate) name: &'static str,
    pub(crate) receive: Receive,
    pub(crate) send: Send,
    pub(crate) setup: Setup,
    /// The number of provided buffers, a power of two up to 32,768.
    pub(crate) buffers: u16,
    /// The size of each buffer in bytes.
    pub(crate) buffer: usize,
    /// The maximum number of completions processed before replies are sent.
    pub(crate) batch: usize,
}

/// The reactor's settings.
const BASELINE: Variant = Variant {
    name: "the reactor's",
    receive: Receive::Multishot,
    send: Send::Direct,
    setup: Setup::Deferred,
    buffers: 1024,
    buffer: 16_384,
    batch: usize::MAX,
};

/// All variants.
pub(crate) const VARIANTS: [Variant; 16] = [
    BASELINE,
    Variant { name: "sent after each completion", send: Send::AtOnce, ..BASELINE },
    Variant { name: "sent as entries", send: Send::Entry, ..BASELINE },
    Variant { name: "sent as entries, registered files", send: Send::EntryOfRegistered, ..BASELINE },
    Variant { name: "one-shot receives", receive: Receive::OneShot, ..BASELINE },
    Variant { name: "bundles", receive: Receive::Bundle, ..BASELINE },
    Variant {
        name: "incremental, 256 of 64 KiB",
        receive: Receive::Incremental,
        buffers: 256,
        buffer: 65_536,
        ..BASELINE
    },
    Variant { name: "incremental, 64 of 16 KiB", receive: Receive::Incremental, buffers: 64, ..BASELINE },
    Variant { name: "256 buffers of 4 KiB", buffers: 256, buffer: 4096, ..BASELINE },
    Variant { name: "1,024 buffers of 4 KiB", buffer: 4096, ..BASELINE },
    Variant { name: "4,096 buffers of 1 KiB", buffers: 4096, buffer: 1024, ..BASELINE },
    Variant { name: "4,096 buffers of 4 KiB", buffers: 4096, buffer: 4096, ..BASELINE },
    Variant { name: "batches of 16", batch: 16, ..BASELINE },
    Variant { name: "batches of 64", batch: 64, ..BASELINE },
    Variant { name: "COOP_TASKRUN alone", setup: Setup::Cooperative, ..BASELINE },
    Variant { name: "no flag", setup: Setup::Plain, ..BASELINE },
];
