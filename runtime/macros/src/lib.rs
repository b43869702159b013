//! The attributes `#[ringwise::main]`, `#[ringwise::test]`, `#[ringwise::simulation]` and `#[ringwise::message]`.
#![forbid(unsafe_code)]

mod entry;

use proc_macro::TokenStream;

/// Runs an `async fn main` with `block_on`. If the runtime cannot start, the program prints the reason and exits.
///
/// Each option calls the method of `ringwise::Builder` that has its name. A value may be any expression, such as a call that reads the
/// command line.
///
/// | option | effect |
/// |---|---|
/// | `cores = 4` | The number of cores. The default is one for each CPU |
/// | `pinned` | Pins each core to a CPU. If there are more cores than CPUs, several share one |
#[proc_macro_attribute]
pub fn main(options: TokenStream, item: TokenStream) -> TokenStream {
    entry::main(options, item).unwrap_or_else(entry::compile_error)
}

/// Runs an `async fn` as a test, with its own runtime. The test may return a `Result`.
///
/// | option | effect |
/// |---|---|
/// | `cores = 4` | The number of cores. The default is 1 |
/// | `seeds = 100` | Runs the test in the simulator, once for each seed. A failure prints the command that repeats it |
/// | `faults = Faults::rough()` | The faults that the simulator injects. By default there are none |
/// | `timeout = Duration::from_secs(60)` | The limit on virtual time. The default is 30 days |
/// | `vary_order = true`, `check_determinism = true` | The further checks that `#[ringwise::simulation]` makes by default |
///
/// With `seeds`, it also has the other options of `#[ringwise::simulation]`, with the same defaults.
#[proc_macro_attribute]
pub fn test(options: TokenStream, item: TokenStream) -> TokenStream {
    entry::test(options, item).unwrap_or_else(entry::compile_error)
}

/// Runs an `async fn` with the parameter `world: ringwise::world::World` as a test of a whole simulated system, once for each seed.
///
/// | option | effect |
/// |---|---|
/// | `seeds = 100` | The number of runs. A failure prints the command that repeats its run |
/// | `cores = 4` | The number of cores of each node. The default is 1 |
/// | `faults = Faults::rough()` | The faults that the simulator injects. By default there are none |
/// | `timeout = Duration::from_secs(60)` | The limit on virtual time. The default is 30 days |
/// | `fail_on_panics = false` | Lets tasks panic, as they may on real cores |
/// | `vary_order = false` | Runs ready tasks in the order in which they were woken, and neither cuts input nor adds short delays |
/// | `check_determinism = false` | Does not run the first seed a second time |
/// | `allow_escapes = true` | Lets the code write to real files, and use real sockets, threads and processes |
/// | `intercept = false` | Also leaves the clocks and the random numbers of `std` real |
/// | `parallel = false` | Runs one seed at a time, for a test that uses a `static` value |
/// | `stall_timeout = Duration::from_secs(60)` | The limit on the real time of one poll. The default is 20 s |
#[proc_macro_attribute]
pub fn simulation(options: TokenStream, item: TokenStream) -> TokenStream {
    entry::simulation(options, item).unwrap_or_else(entry::compile_error)
}

/// Marks a struct or an enum as a message between the cores of a service. If the message contains other types that you
/// have defined, mark those types with the attribute too.
///
/// For a type `X`, the attribute generates `ArchivedX`, which the receiving core reads in place. An archived `Vec<u8>`
/// dereferences to a slice, and `to_native` converts an archived number to a native one.
///
/// `#[ringwise::message(owned)]` also derives `rkyv::Deserialize`. You can then copy a received message into an owned
/// `X` with `X::from_archived(message)`, a method of the trait `FromArchived`.
#[proc_macro_attribute]
pub fn message(options: TokenStream, item: TokenStream) -> TokenStream {
    // `Deserialize` is derived only on request. The user may have implemented it already, which a macro cannot detect,
    // and a second implementation would not compile.
    let deserialize = if options.to_string() == "owned" { "::ringwise::rkyv::Deserialize" } else { "" };
    // These paths let a service depend on `ringwise` alone, without `rkyv`.
    let attributes = format!(
        "#[derive(::ringwise::rkyv::Archive, ::ringwise::rkyv::Serialize, {deserialize})] \
         #[rkyv(crate = ::ringwise::rkyv)]"
    );
    let mut marked: TokenStream = attributes.parse().expect("the attributes are valid Rust");
    marked.extend(item);
    marked
}
