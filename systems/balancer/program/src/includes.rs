//! Finds the files that `include` names.

use reactor::ExitError;
use std::collections::BTreeSet;
use std::error::Error;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

/// Returns the files that match the patterns, in the order of the patterns and then of their names. A relative pattern starts at the
/// directory of `main`, so that every command finds the same files. A file is returned only once, and `main` is never returned.
pub(super) fn find(main: Option<&Path>, patterns: &[String]) -> Result<Vec<PathBuf>, ExitError> {
    let directory = main.and_then(Path::parent).unwrap_or(Path::new(""));
    let own = main.and_then(|file| file.metadata().ok());
    let mut seen: BTreeSet<_> = own.map(|file| (file.dev(), file.ino())).into_iter().collect();
    let mut files = Vec::new();
    for pattern in patterns.iter().filter(|pattern| !pattern.is_empty()) {
        let paths = matches(directory, Path::new(pattern))
            .map_err(|why| ExitError::misuse(format!("--include {pattern}: {why}")))?;
        for path in paths {
            let invalid = |why: &str| ExitError::misuse(format!("--include {}: {why}", path.display()));
            let file = path.metadata().map_err(|error| invalid(&error.to_string()))?;
            if !file.is_file() {
                return Err(invalid("it is not a regular file; use a pattern such as sites/*.toml"));
            }
            if seen.insert((file.dev(), file.ino())) {
                files.push(path);
            }
        }
    }
    Ok(files)
}

/// As in nginx, a pattern may match nothing, whereas a name without a wildcard is returned even if the file is missing.
fn matches(directory: &Path, pattern: &Path) -> Result<Vec<PathBuf>, Box<dyn Error>> {
    let has_wildcard = |path: &Path| path.to_string_lossy().contains(['*', '?', '[']);
    let written = directory.join(pattern);
    if !has_wildcard(pattern) {
        return Ok(vec![written]);
    }
    // `glob` takes a directory that it cannot reach for an empty one, which would remove its sites.
    let fixed = pattern.ancestors().find(|path| !has_wildcard(path)).unwrap_or(pattern);
    directory.join(fixed).try_exists()?;
    let escaped = glob::Pattern::escape(directory.to_str().ok_or("the file's directory has no UTF-8 name")?);
    let found = glob::glob(&Path::new(&escaped).join(pattern).to_string_lossy())?;
    let mut paths = found.collect::<Result<Vec<_>, _>>()?;
    // Editors and deploy tools hide their temporary files. The option of `glob` for this rule panics on a name that is not UTF-8.
    paths.retain(|path| {
        let mut hidden = path.iter().filter(|name| name.as_encoded_bytes().starts_with(b"."));
        hidden.all(|name| written.iter().any(|part| part == name))
    });
    Ok(paths)
}
