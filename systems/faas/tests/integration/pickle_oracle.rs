//! Checks the pickle scanner. It must not panic or read out of bounds, and it must report an incomplete prefix of a valid pickle as
//! truncated.

use faas::{PickleError, inspect_function, inspect_pickle};

/// Checks one input of the fuzz target `faas_pickle`.
pub(crate) fn check(bytes: &[u8]) {
    let seen = inspect_pickle(bytes);
    assert_eq!(inspect_function(bytes).is_ok(), seen.is_ok_and(|seen| seen.has_global));
    if seen.is_ok() {
        for end in (1..bytes.len()).rev().take(64) {
            assert_eq!(
                inspect_pickle(&bytes[..end]),
                Err(PickleError::Truncated),
                "{end} of {}",
                bytes.len()
            );
        }
        let more = [bytes, b"."].concat();
        assert_eq!(inspect_pickle(&more), Err(PickleError::TrailingBytes(bytes.len())));
    }
}
