//! Runs `new-system` in a copy of the tree, and checks that the generated system passes its tests and `tidy`.

use std::path::Path;
use xtask::command::{cargo, program, run, with};

pub(super) fn check(root: &Path) -> Result<(), String> {
    let copy = root.join("target/new-system");
    let _ = std::fs::remove_dir_all(&copy);
    std::fs::create_dir_all(&copy).map_err(|error| format!("{}: {error}", copy.display()))?;
    let mut copying = program("tar");
    copying.args(["--exclude=target", "--exclude=./.git", "--exclude=./report", "-cf", "-", "."]);
    let archive = copy.join("tree.tar");
    let into = std::fs::File::create(&archive).map_err(|error| error.to_string())?;
    run(with(copying, |command| command.current_dir(root).stdout(into)))?;
    run(with(program("tar"), |command| command.args(["-xf", "tree.tar"]).current_dir(&copy)))?;
    let _ = std::fs::remove_file(&archive);
    // Both trees share a target directory, so third-party dependencies are built only once.
    let target = root.join("target");
    // Only type-check the new binary. Building it would recompile all its dependencies with other features.
    let program = "check --package serve --bin tally --no-default-features --features tally";
    let program: Vec<&str> = program.split(' ').collect();
    let steps: [&[&str]; 5] = [
        &["run", "--quiet", "--package", "xtask", "--", "new-system", "tally"],
        &["fmt", "--package", "tally", "--check"],
        &["run", "--quiet", "--package", "xtask", "--", "tidy"],
        &["test", "--package", "tally"],
        &program,
    ];
    let in_copy =
        |step: &&[&str]| run(with(cargo(&copy, step), |command| command.env("CARGO_TARGET_DIR", &target)));
    let result = steps.iter().try_for_each(in_copy);
    // Building the copy has overwritten this tree's xtask binary in the shared target directory. Cargo would not detect
    // that, so remove the binary to force a rebuild.
    run(cargo(root, &["clean", "--quiet", "--package", "xtask"]))?;
    result?;
    std::fs::remove_dir_all(&copy).map_err(|error| format!("{}: {error}", copy.display()))
}
