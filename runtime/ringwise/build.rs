//! Converts the pages of the guide for rustdoc.
//!
//! The pages are written to be read in the repository, so they link to each other and to source files. In rustdoc, the same links must
//! name items. A link to a source file therefore has the item's path as its title: `[name](../src/runtime.rs "ringwise::Runtime::name")`.

use std::path::PathBuf;
use std::{env, fs, io};

fn main() -> io::Result<()> {
    println!("cargo::rerun-if-changed=guide");
    let output = PathBuf::from(env::var_os("OUT_DIR").expect("Cargo sets OUT_DIR"));
    for entry in fs::read_dir("guide")? {
        let entry = entry?;
        if entry.path().extension().is_some_and(|extension| extension == "md") {
            fs::write(output.join(entry.file_name()), convert(&fs::read_to_string(entry.path())?))?;
        }
    }
    Ok(())
}

/// Rewrites the links outside code blocks. Headings move up by one level, and the title becomes the module's summary.
fn convert(page: &str) -> String {
    let parts = page.split("```").enumerate().map(|(index, part)| {
        let is_code = index % 2 == 1;
        if is_code { part.to_owned() } else { convert_links(part).replace("\n##", "\n#") }
    });
    parts.collect::<Vec<_>>().join("```").trim_start_matches("# ").to_owned()
}

fn convert_links(mut text: &str) -> String {
    let mut converted = String::new();
    while let Some((before, after)) = text.split_once("](")
        && let Some((before, label)) = before.rsplit_once('[')
        && let Some((target, rest)) = after.split_once(')')
    {
        converted += &match rustdoc_target(target) {
            Some(target) => format!("{before}[{label}]({target})"),
            None => format!("{before}{label}"),
        };
        text = rest;
    }
    converted + text
}

/// Returns `None` for a file that rustdoc does not show.
fn rustdoc_target(target: &str) -> Option<String> {
    if let Some((_, item)) = target.split_once(" \"ringwise::") {
        Some(format!("crate::{}", item.trim_end_matches('"')))
    } else if target.starts_with("../") {
        None
    } else if target.starts_with('#') || target.contains("://") {
        Some(target.to_owned())
    } else {
        Some(format!("crate::guide::{}", target.replace(".md", "")))
    }
}
