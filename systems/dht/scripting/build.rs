//! Compiles Lua 5.1 from the crate `lua-src`, with the changes in `lua.patch`.

#![allow(clippy::disallowed_methods, reason = "a build script is not a service")]

use std::error::Error;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::{env, fs};

type Result<T = ()> = std::result::Result<T, Box<dyn Error>>;

/// The argument with which this program calls itself in `find_source`.
const PREPROCESS: &str = "preprocess";

fn main() -> Result {
    let out = PathBuf::from(env::var("OUT_DIR")?);
    if env::args().any(|argument| argument == PREPROCESS) {
        lua_src::Build::new().out_dir(out.join(PREPROCESS)).try_build(lua_src::Lua51)?;
        return Ok(());
    }
    println!("cargo::rerun-if-changed=lua.patch");
    // One translation unit lets the compiler inline across Lua's files. Lua has a macro `getline`, which must not precede stdio.h.
    let mut whole = "#define luaall_c\n#include <stdio.h>\n".to_owned();
    let mut files =
        fs::read_dir(find_source(&out)?)?.map(|file| Ok(file?.path())).collect::<Result<Vec<_>>>()?;
    files.sort();
    for file in files {
        let name = file.file_name().ok_or("a source file has no name")?.display().to_string();
        fs::write(out.join(&name), fs::read(&file)?)?;
        if name.ends_with(".c") {
            whole += &format!("#include \"{name}\"\n");
        }
    }
    fs::write(out.join("whole.c"), whole)?;
    apply_patch(include_str!("lua.patch"), &out)?;
    // The library is linked as a whole, because the code that needs most of it, `mlua`, follows it on the linker's command line.
    cc::Build::new()
        .file(out.join("whole.c"))
        .define("LUA_USE_POSIX", None)
        // Intel CPUs from Skylake to Cascade Lake do not cache a jump that crosses a 32-byte boundary, which slows the interpreter's loop.
        .flag_if_supported("-Wa,-mbranches-within-32B-boundaries")
        .warnings(false)
        .link_lib_modifier("+whole-archive")
        .try_compile("lua")?;
    Ok(())
}

/// Returns the directory of Lua's source. `lua-src` does not reveal it, so its build is run with a flag that only preprocesses each file.
/// The first line of such an output has the path of the source file.
fn find_source(out: &Path) -> Result<PathBuf> {
    let build = Command::new(env::current_exe()?).arg(PREPROCESS).env("CFLAGS", "-E").output()?;
    let failure = || format!("cannot preprocess Lua: {}", String::from_utf8_lossy(&build.stderr));
    let mut outputs = fs::read_dir(out.join(PREPROCESS).join("lib")).map_err(|_| failure())?.flatten();
    let output = outputs.find(|file| file.path().extension().is_some_and(|extension| extension == "o"));
    let text = fs::read_to_string(output.ok_or_else(failure)?.path())?;
    let directory = text.split('"').nth(1).and_then(|file| Path::new(file).parent());
    Ok(directory.ok_or_else(failure)?.to_owned())
}

/// Applies the changes of a patch. The start of `lua.patch` describes the format.
fn apply_patch(patch: &str, directory: &Path) -> Result {
    for change in patch.split("\n@ ").skip(1) {
        let name = change.lines().next().unwrap_or_default();
        let lines =
            |mark| change.lines().filter_map(|line| line.strip_prefix(mark)).collect::<Vec<_>>().join("\n");
        let (source, old) = (fs::read_to_string(directory.join(name))?, lines('-'));
        if source.matches(&old).count() != 1 {
            return Err(format!("{name} does not contain this text exactly once:\n{old}").into());
        }
        fs::write(directory.join(name), source.replace(&old, &lines('+')))?;
    }
    Ok(())
}
