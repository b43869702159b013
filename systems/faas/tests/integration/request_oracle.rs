//! Checks that a request body is accepted or refused with a JSON error, and that base64 and task IDs round-trip.

use faas::base64;
use faas::validation::{self, ValidationError};

fn check_error(wrong: ValidationError) {
    assert!(wrong.0.starts_with("{\"detail\":[{") && wrong.0.ends_with("}]}"), "{}", wrong.0);
}

/// Checks one input of the fuzz target `faas_request`.
pub(crate) fn check(bytes: &[u8]) {
    validation::register(bytes).map(drop).unwrap_or_else(check_error);
    validation::execute(bytes).map(drop).unwrap_or_else(check_error);
    validation::batch(bytes, 10).map(drop).unwrap_or_else(check_error);
    if let Ok(decoded) = base64::decode(bytes) {
        let mut text = Vec::new();
        base64::encode(&decoded, &mut text);
        assert_eq!(base64::decode(&text), Ok(decoded));
    }
    if let Ok(text) = std::str::from_utf8(bytes)
        && let Ok(id) = validation::path_id(text, "task_id")
    {
        assert_eq!(validation::path_id(&id.to_string(), "task_id"), Ok(id));
    }
}
