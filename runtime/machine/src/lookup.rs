//! Decides what a failed lookup of a host name means, for the reactor's known hosts and for services that follow names.

use crate::shortage::ERROR_NUMBERS;

/// The texts of glibc and musl for `EAI_NONAME` and `EAI_NODATA`.
const DENIALS: [&str; 4] = [
    "name or service not known",
    "no address associated with hostname",
    "name does not resolve",
    "name has no usable address",
];

/// The meaning of a failed lookup.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LookupFailure {
    /// The name has no address.
    Denial,
    /// The resolver has failed, so the name may still exist.
    Outage,
    /// This machine lacked the descriptors or the memory for the lookup.
    Shortage,
}

impl LookupFailure {
    /// Classifies an error of `Service::on_resolved`. Neither that method nor the standard library has a code for it.
    #[must_use]
    pub fn of(error: &str) -> Self {
        let error = error.to_ascii_lowercase();
        if DENIALS.iter().any(|text| error.ends_with(text)) {
            Self::Denial
        } else if ERROR_NUMBERS.iter().any(|number| error.ends_with(&format!("(os error {number})"))) {
            Self::Shortage
        } else {
            Self::Outage
        }
    }
}
