//! Chooses how an error message names a setting. The programs that ship with Ringwise have command-line options,
//! whereas other programs change the same settings through the library's API.

use std::sync::atomic::{AtomicBool, Ordering};

static NAMES_OPTIONS: AtomicBool = AtomicBool::new(false);

/// Makes the error messages of this process refer to command-line options instead of the API. The programs that ship
/// with Ringwise call this function at startup.
pub fn name_options() {
    NAMES_OPTIONS.store(true, Ordering::Relaxed);
}

/// Returns whether [`name_options`] has been called.
#[must_use]
pub fn names_options() -> bool {
    NAMES_OPTIONS.load(Ordering::Relaxed)
}

/// Returns `option` if this process has called `name_options`, as the programs that ship with Ringwise do. Otherwise,
/// returns `api`.
#[must_use]
pub fn option_or_api<T>(option: T, api: T) -> T {
    if names_options() { option } else { api }
}

/// Returns the name of the setting for the cluster key.
#[must_use]
pub fn cluster_key() -> &'static str {
    option_or_api("--key-file", "`ClusterConfig::key`")
}
