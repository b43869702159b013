//! Generates the skeleton of a new system, which is a service crate in systems/ together with its program.
//!
//! The result is a small working service: clients use a line protocol over TCP to increment named counters, which are
//! sharded across the cores. A simulation test is included. The developer can then change one thing at a time and keep
//! the tests passing.
//!
//! The manifest of the workspace must list the new system. It is edited as text to preserve its comments, and no file is written
//! until the edit has succeeded.

use std::path::Path;

const MANIFEST: &str = "Cargo.toml";

/// The destination path and the text of each template. `@name@` is replaced by the system's name in both the path and
/// the text.
const TEMPLATES: &[(&str, &str)] = &[
    ("systems/@name@/Cargo.toml", include_str!("../templates/Cargo.toml.template")),
    ("systems/@name@/src/lib.rs", include_str!("../templates/lib.rs.template")),
    ("systems/@name@/src/service.rs", include_str!("../templates/service.rs.template")),
    ("systems/@name@/src/message.rs", include_str!("../templates/message.rs.template")),
    ("systems/@name@/src/line.rs", include_str!("../templates/line.rs.template")),
    ("systems/@name@/src/counters.rs", include_str!("../templates/counters.rs.template")),
    ("systems/@name@/transcripts/counting.txt", include_str!("../templates/counting.txt.template")),
    ("systems/@name@/tests/simulation.rs", include_str!("../templates/simulation.rs.template")),
    ("systems/@name@/program/Cargo.toml", include_str!("../templates/program.toml.template")),
    ("systems/@name@/program/clippy.toml", include_str!("../../../runtime/cli/clippy.toml")),
    ("systems/@name@/program/src/main.rs", include_str!("../templates/main.rs.template")),
];

/// Names that are reserved by Rust or already used in this workspace.
const TAKEN: &str = "abstract as async await become box break const continue core crate do dyn else enum extern false \
                     final fn for gen if impl in let loop macro match mod move mut override priv proc_macro pub ref \
                     return self static std struct super test trait true try type typeof unsafe unsized use \
                     virtual where while yield alloc machine state wire sim reactor loadgen xtask manual macros";

/// Writes `systems/NAME` and its program, and adds the system to the root manifest. Returns a report for the user.
///
/// # Errors
/// Fails without writing anything if the name is invalid or taken, or the manifest cannot be edited. An I/O or rustfmt
/// error may leave files behind.
pub(crate) fn write(root: &Path, name: &str) -> Result<String, String> {
    valid(name)?;
    if root.join("systems").join(name).exists() {
        return Err(format!("systems/{name} exists already"));
    }
    let mut files: Vec<(String, String)> =
        TEMPLATES.iter().map(|(path, text)| (render(path, name), render(text, name))).collect();
    let manifest = std::fs::read_to_string(root.join(MANIFEST)).map_err(|error| error.to_string());
    let manifest = manifest.and_then(|text| workspace(&text, name));
    files.push((MANIFEST.to_owned(), manifest.map_err(|why| format!("{MANIFEST}: {why}"))?));
    for (path, text) in &files {
        let file = root.join(path);
        let folder = file.parent().unwrap_or(root);
        std::fs::create_dir_all(folder).map_err(|error| format!("{}: {error}", folder.display()))?;
        std::fs::write(&file, text).map_err(|error| format!("{path}: {error}"))?;
    }
    run_rustfmt(root, name)?;
    let written: String = files.iter().map(|(path, _)| format!("wrote {path}\n")).collect();
    Ok(format!("{written}Try: cargo test -p {name}\nThen: cargo run --bin {name} -- serve --port 0"))
}

/// Formats the new sources. The templates cannot be formatted in advance, because line lengths depend on the name.
fn run_rustfmt(root: &Path, name: &str) -> Result<(), String> {
    let sources = ["src/lib.rs", "tests/simulation.rs", "program/src/main.rs"]
        .map(|file| format!("systems/{name}/{file}"));
    let mut rustfmt = std::process::Command::new("rustfmt");
    rustfmt.args(["--edition", "2024"]).args(sources).current_dir(root);
    match rustfmt.status() {
        Ok(status) if status.success() => Ok(()),
        Ok(status) => Err(format!("rustfmt ended with {status}")),
        Err(error) => Err(format!("rustfmt could not be started: {error}")),
    }
}

fn valid(name: &str) -> Result<(), String> {
    let begins = name.starts_with(|first: char| first.is_ascii_lowercase());
    let shaped =
        name.chars().all(|letter| letter.is_ascii_lowercase() || letter.is_ascii_digit() || letter == '_');
    if !begins || !shaped {
        return Err(format!(
            "`{name}`: use lower-case letters, digits and underscores, beginning with a letter"
        ));
    }
    if TAKEN.split(' ').any(|word| word == name) {
        return Err(format!("`{name}` is taken; choose another name"));
    }
    Ok(())
}

/// Substitutes the name into a template.
fn render(text: &str, name: &str) -> String {
    let mut letters = name.chars();
    let first: String = letters.next().into_iter().flat_map(char::to_uppercase).collect();
    text.replace("@name@", name).replace("@Name@", &format!("{first}{}", letters.as_str()))
}

/// Adds the system to the root manifest as a member and a workspace dependency. A pattern makes its program a member.
fn workspace(text: &str, name: &str) -> Result<String, String> {
    if text.lines().any(|line| line.starts_with(&format!("{name} = "))) {
        return Err(format!("{name} is taken: a dependency has this name"));
    }
    let text = before(text, "    \"systems/*/program\",", &format!("    \"systems/{name}\",\n"))?;
    after_last(&text, "{ path = \"systems/", &format!("{name} = {{ path = \"systems/{name}\" }}\n"))
}

/// Inserts `new` before the first occurrence of `line`.
fn before(text: &str, line: &str, new: &str) -> Result<String, String> {
    let at = text
        .find(&format!("{line}\n"))
        .ok_or_else(|| format!("cannot find the line `{line}`, before which the new text belongs"))?;
    Ok(format!("{}{new}{}", &text[..at], &text[at..]))
}

/// Inserts `new` after the last line that contains `mark`.
fn after_last(text: &str, mark: &str, new: &str) -> Result<String, String> {
    let at = text
        .rfind(mark)
        .ok_or_else(|| format!("cannot find a line with `{mark}`, after which the new text belongs"))?;
    let end = text[at..].find('\n').map_or(text.len(), |length| at + length + 1);
    Ok(format!("{}{new}{}", &text[..end], &text[end..]))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn workspace_manifest_gains_the_system_and_keeps_its_comments() {
        let before = std::fs::read_to_string(xtask::root().join(MANIFEST)).expect("cannot read the manifest");
        let after = workspace(&before, "tally").expect("the edit failed");
        assert!(after.contains("    \"systems/tally\",\n    \"systems/*/program\","), "{after}");
        assert!(after.contains("\ntally = { path = \"systems/tally\" }\n"), "{after}");
        assert_eq!(after.lines().count(), before.lines().count() + 2);
    }

    #[test]
    fn manifest_without_insertion_points_is_refused() {
        assert!(workspace("[workspace]\n", "tally").is_err());
    }

    #[test]
    fn names_that_cannot_be_crates_are_refused() {
        for name in ["", "Tally", "9lives", "a-b", "../x", "match", "reactor"] {
            assert!(valid(name).is_err(), "{name}");
        }
        assert_eq!(valid("tally2"), Ok(()));
    }

    #[test]
    fn all_placeholders_are_replaced() {
        for (path, text) in TEMPLATES {
            assert!(!render(path, "tally").contains('@'), "{path}");
            assert!(!render(text, "tally").contains("@name@"), "{path}");
        }
    }
}
