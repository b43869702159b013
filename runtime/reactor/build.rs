//! Stops a build for another operating system than Linux with one message, instead of hundreds of compiler errors.
//!
//! The manifest lists the dependencies that compile only on Linux under that target, so that they cannot fail first.

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    if std::env::var("CARGO_CFG_TARGET_OS").is_ok_and(|system| system != "linux") {
        println!(
            "cargo::error=Ringwise runs only on Linux. On this system, build an image in a clone of Ringwise: \
             `docker build --target dht --tag ringwise-dht .` (see docs/install.md)"
        );
    }
}
