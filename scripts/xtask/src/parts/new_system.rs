//! Runs `new-system` in a copy of the tree, and checks that the generated system passes its tests and `tidy`.

use super::test_run::run_captured;
use std::path::Path;
use xtask::command::{cargo, program, run, with};

pub(super) fn check(root: &Path) -> Result<(), String> {
    let copy = root.join("target/new-system");
    let _ = std::fs::remove_dir_all(&copy);
    std::fs::create_dir_all(&copy).map_err(|error| format!("{}: {error}", copy.display()))?;
    // Files that git ignores are not copied, because other tests are writing them. tar keeps the modification times for cargo.
    let script = r#"git ls-files -z --cached --others --exclude-standard |
        tar --create --null --ignore-failed-read --files-from - | tar --extract --directory "$0""#;
    run(with(program("sh"), |command| command.args(["-c", script]).arg(&copy).current_dir(root)))?;
    // The copy is inside the tree, so Cargo would combine both configurations. The doubled `rustflags` would make it compile every
    // dependency again.
    std::fs::remove_dir_all(copy.join(".cargo")).map_err(|error| format!("{}: {error}", copy.display()))?;
    crate::new_system::write(&copy, "tally")?;
    // Both trees share a target directory, so that only the new code and its users are compiled.
    let in_copy = |words: &[&str]| {
        run_captured(with(cargo(&copy, words), |command| {
            command.env("CARGO_TARGET_DIR", root.join("target"))
        }))
    };
    in_copy(&["fmt", "--package", "tally", "--package", "ringwise-tally", "--check"])?;
    in_copy(&["test", "--quiet", "--package", "tally"])?;
    in_copy(&["check", "--quiet", "--workspace", "--bin", "tally"])?;
    super::small_build::has_glommio(&copy, "ringwise-tally")?;
    crate::tidy::report(&copy)?;
    std::fs::remove_dir_all(&copy).map_err(|error| format!("{}: {error}", copy.display()))
}
