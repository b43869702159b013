//! The encoding of a function library. It includes the functions that the code has registered, so that recovery runs no Lua.

use super::encoding::{Reader, write};
use scripting::{Flags, Function, Library};

pub(crate) fn encode(library: &Library) -> Vec<u8> {
    let mut bytes = Vec::new();
    write(&[], &[], &[library.name.as_bytes(), &library.code], &mut bytes);
    for Function { name, description, flags } in &library.functions {
        let flags = flags.names().collect::<Vec<_>>().join(" ");
        let parts = [name.as_bytes(), flags.as_bytes(), description.as_deref().unwrap_or_default()];
        write(&[description.is_some().into()], &[], &parts, &mut bytes);
    }
    bytes
}

/// Returns `None` if the bytes are not the result of [`encode`].
pub(crate) fn decode(bytes: &[u8]) -> Option<Library> {
    let mut reader = Reader(bytes);
    let name = str::from_utf8(reader.bytes()?).ok()?.into();
    let mut library = Library { name, code: reader.bytes()?.into(), functions: Vec::new() };
    while let Some(has_description) = reader.byte() {
        let name = str::from_utf8(reader.bytes()?).ok()?.into();
        let mut flags = Flags { has_shebang: true, ..Flags::default() };
        str::from_utf8(reader.bytes()?)
            .ok()?
            .split_whitespace()
            .try_for_each(|flag| flags.set(flag.as_bytes()))?;
        let description = reader.bytes()?;
        library.functions.push(Function {
            name,
            description: (has_description == 1).then(|| description.into()),
            flags,
        });
    }
    Some(library)
}
