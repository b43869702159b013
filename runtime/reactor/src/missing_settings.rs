//! The error messages for a service that uses storage or TLS although the program has not configured it.

use wire::advice::option_or_api;

pub(crate) fn no_data() -> String {
    let setting = option_or_api("--data", "`Runtime::data`");
    format!("the service uses storage, but there is no data directory: set one with {setting}")
}

pub(crate) fn no_tls() -> String {
    let advice = option_or_api("", ": enable the feature `tls` of ringwise");
    format!("TLS is not configured{advice}")
}
