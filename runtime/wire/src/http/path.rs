//! The normal form of a request's path, in which every resource has only one spelling.

use super::text::{decode, escape_all_except};
use percent_encoding::{AsciiSet, percent_encode};

/// The path does not begin with a slash, has an invalid escape or a NUL byte, or leads above the root.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BadPath;

/// Decodes a path, merges repeated slashes, and resolves the segments `.` and `..`. The result begins with a slash.
///
/// # Errors
/// See [`BadPath`].
pub fn normalize(path: &str) -> Result<Vec<u8>, BadPath> {
    let decoded = decode(path).map_err(|_| BadPath)?;
    if !path.starts_with('/') || decoded.contains(&0) {
        return Err(BadPath);
    }
    resolve_dots(&decoded)
}

/// Merges the repeated slashes of a decoded path, and resolves its segments `.` and `..`.
///
/// # Errors
/// Fails if the path leads above the root.
pub fn resolve_dots(path: &[u8]) -> Result<Vec<u8>, BadPath> {
    let mut normal = Vec::with_capacity(path.len() + 1);
    let mut is_directory = true;
    for segment in path.split(|byte| *byte == b'/') {
        is_directory = matches!(segment, b"" | b"." | b"..");
        if segment == b".." {
            let parent = normal.iter().rposition(|byte| *byte == b'/').ok_or(BadPath)?;
            normal.truncate(parent);
        } else if !is_directory {
            normal.push(b'/');
            normal.extend_from_slice(segment);
        }
    }
    normal.extend(is_directory.then_some(b'/'));
    Ok(normal)
}

/// Returns whether a decoded path has a segment `.` or `..`.
#[must_use]
pub fn has_dots(path: &[u8]) -> bool {
    path.split(|byte| *byte == b'/').any(|segment| matches!(segment, b"." | b".."))
}

/// Appends a decoded path in percent-encoded form. The result has no delimiter except `/`, so it is also safe within a query.
pub fn encode(path: &[u8], into: &mut String) {
    const ESCAPED: &AsciiSet = &escape_all_except(b"/-._~!$*,:@()");
    into.extend(percent_encode(path, ESCAPED));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_spelling_has_the_same_normal_form() {
        for (path, expected) in [
            ("/", Some("/")),
            ("//a///b", Some("/a/b")),
            ("/a/./b/", Some("/a/b/")),
            ("/a/b/..", Some("/a/")),
            ("/x/%2e%2E%2f%61", Some("/a")),
            ("/a/.../%23", Some("/a/.../#")),
            ("/%252e", Some("/%2e")),
            ("/..", None),
            ("/a/../../b", None),
            ("/a%00", None),
            ("/a%2", None),
            ("*", None),
        ] {
            assert_eq!(normalize(path).ok().as_deref(), expected.map(str::as_bytes), "{path}");
        }
    }

    #[test]
    fn an_encoded_path_decodes_to_itself() {
        let path: Vec<u8> = std::iter::once(b'/').chain(1..=255).collect();
        let mut encoded = String::new();
        encode(&path, &mut encoded);
        assert!(!encoded.contains(['?', '#', '&', '\\', ' ', ';']));
        assert_eq!(normalize(&encoded), Ok(path));
    }
}
