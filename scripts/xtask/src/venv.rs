//! Python virtual environments under target/.

use crate::command::{program, run, with};
use std::path::Path;

/// Ensures that the virtual environment `target/FOLDER` has `packages` installed, and returns the path of its Python
/// interpreter. `packages` lists one package per line.
///
/// The environment is created on first use, and recreated whenever `packages` changes.
///
/// # Errors
/// Fails if the environment cannot be created or a package cannot be installed.
pub fn ensure(root: &Path, folder: &str, packages: &str) -> Result<String, String> {
    let folder = root.join("target").join(folder);
    let python = folder.join("bin/python3").display().to_string();
    let installed = folder.join("installed.txt");
    if std::fs::read_to_string(&installed).is_ok_and(|text| text == packages) {
        return Ok(python);
    }
    let _ = std::fs::remove_dir_all(&folder);
    run(with(program("python3"), |command| command.args(["-m", "venv"]).arg(&folder)))?;
    let install = ["-m", "pip", "install", "--quiet", "--disable-pip-version-check"];
    let each = packages.lines().filter(|line| !line.starts_with('#'));
    run(with(program(&python), |command| command.args(install).args(each)))?;
    std::fs::write(&installed, packages).map_err(|error| format!("{}: {error}", installed.display()))?;
    Ok(python)
}
