//! Builds the graph of imports between the files of a crate.
//!
//! The files of a crate are found by following `mod` declarations from the crate root, as the compiler does. Test modules
//! are skipped. A Rust path may lead through several files, but only the last file counts as imported. For example, `crate::a::b::C`
//! imports `a/b.rs`, but not `a.rs`. Using a re-exported name counts as an import of both the file that the path names and the file that
//! declares the name. Dependencies that arise only through macros or traits are not detected. A path that resolves to no file is assumed to
//! belong to another crate.

use super::source::{self, Source, Sources, Token};

/// The maximum number of re-exports that are followed to resolve a name.
const HOPS_MAX: usize = 8;

/// The files of one crate and the imports between them. A file is identified by its index in `modules`.
pub(super) struct Crate<'a> {
    /// The source directory, such as `systems/dht/src`.
    pub(super) folder: &'a str,
    modules: Vec<Module<'a>>,
    pub(super) imports: Vec<Import>,
}

/// Records that the file `from` imports the file `to`. Neither file is the crate root, and `to` is not an ancestor of
/// `from`.
#[derive(Clone, Copy, Debug)]
pub(super) struct Import {
    pub(super) from: usize,
    pub(super) to: usize,
    /// The byte offset of the path in the importing file.
    at: usize,
}

/// One file.
struct Module<'a> {
    file: &'a str,
    text: &'a str,
    /// The index of the parent module. The root is its own parent.
    parent: usize,
    children: Vec<(&'a str, usize)>,
    content: Content<'a>,
}

/// The declarations and paths of a file.
#[derive(Default)]
struct Content<'a> {
    /// The modules that the file declares with `mod name;`.
    children: Vec<&'a str>,
    /// The names of the file's other top-level items, such as types, functions and inline modules.
    items: Vec<&'a str>,
    paths: Vec<Path<'a>>,
}

/// A path in an import or in code.
struct Path<'a> {
    parts: Vec<&'a str>,
    /// The name that an import binds, or `*`. Empty for a path outside a `use`.
    name: &'a str,
    at: usize,
}

/// Returns every crate whose root file is in `sources`.
pub(super) fn crates<'a>(sources: &Sources<'a>) -> Vec<Crate<'a>> {
    let is_root = |file: &&&str| match file.rsplit_once('/') {
        Some((folder, "lib.rs" | "main.rs")) => folder.ends_with("/src"),
        Some((folder, _)) => folder.ends_with("/src/bin"),
        None => false,
    };
    sources.keys().filter(is_root).map(|root| Crate::new(sources, root)).collect()
}

impl<'a> Crate<'a> {
    fn new(sources: &Sources<'a>, root: &'a str) -> Self {
        let folder = root.rsplit_once('/').map_or("", |(folder, _)| folder);
        let mut new = Self { folder, modules: Vec::new(), imports: Vec::new() };
        new.add(sources, root, folder.to_owned(), 0);
        for from in 0..new.modules.len() {
            for path in &new.modules[from].content.paths {
                let named = new.resolve(from, &path.parts, 0);
                let declaring = new.resolve(from, &path.parts, HOPS_MAX).filter(|to| Some(*to) != named);
                for to in named.into_iter().chain(declaring) {
                    if new.is_checked(from, to) {
                        new.imports.push(Import { from, to, at: path.at });
                    }
                }
            }
        }
        new
    }

    /// Adds `file` and, recursively, its child modules, whose files are in `folder`. Returns the index of `file`.
    fn add(&mut self, sources: &Sources<'a>, file: &'a str, folder: String, parent: usize) -> usize {
        let index = self.modules.len();
        let source = &sources[file];
        let content = Content::read(source);
        let names = content.children.clone();
        self.modules.push(Module { file, text: source.text, parent, children: Vec::new(), content });
        for name in names {
            let folder = format!("{folder}/{name}");
            let files = [format!("{folder}.rs"), format!("{folder}/mod.rs")];
            let found = files.iter().find_map(|file| sources.get_key_value(file.as_str()));
            if let Some((file, _)) = found {
                let child = self.add(sources, file, folder, index);
                self.modules[index].children.push((name, child));
            }
        }
        index
    }

    /// Returns the path of a module relative to the crate's source directory.
    pub(super) fn name(&self, module: usize) -> &'a str {
        self.modules[module].file[self.folder.len()..].trim_start_matches('/')
    }

    /// Returns the `file:line` of an import, relative to the root of the tree.
    pub(super) fn place(&self, import: Import) -> String {
        format!("{}:{}", self.modules[import.from].file, self.line(import))
    }

    pub(super) fn line(&self, import: Import) -> usize {
        source::line(self.modules[import.from].text, import.at)
    }

    pub(super) fn files(&self) -> usize {
        self.modules.len()
    }

    /// Returns whether an import is subject to the rules. A module may use the items of its ancestors, so those imports
    /// are exempt. A module's imports of its descendants count, because a cycle can enter a directory through its parent
    /// file and leave it through a child. The crate root re-exports items from the whole crate, so it is exempt too.
    fn is_checked(&self, from: usize, to: usize) -> bool {
        from != 0 && !self.is_within(from, to)
    }

    fn is_within(&self, mut module: usize, ancestor: usize) -> bool {
        while module != ancestor && module != 0 {
            module = self.modules[module].parent;
        }
        module == ancestor
    }

    /// Resolves the path `parts`, which appears in the module `from`. Returns the innermost file to which it leads.
    fn resolve(&self, from: usize, parts: &[&str], hops: usize) -> Option<usize> {
        let (first, rest) = parts.split_first()?;
        let parent = self.modules[from].parent;
        match *first {
            "crate" => Some(self.descend(0, rest, hops)),
            "self" => Some(self.descend(from, rest, hops)),
            "super" if rest.first() == Some(&"super") => self.resolve(parent, rest, hops),
            "super" => Some(self.descend(parent, rest, hops)),
            name => self.find(from, name, hops).map(|module| self.descend(module, rest, hops)),
        }
    }

    fn descend(&self, mut module: usize, parts: &[&str], hops: usize) -> usize {
        for name in parts {
            match self.find(module, name, hops) {
                Some(next) => module = next,
                None => break,
            }
        }
        module
    }

    /// Returns the file to which `name` refers in `module`. For a child module, this is the child's file. For an item that
    /// `module` declares, it is `module` itself. For an imported name, it is the file from which the name comes.
    fn find(&self, module: usize, name: &str, hops: usize) -> Option<usize> {
        let Module { children, content, .. } = &self.modules[module];
        if let Some((_, child)) = children.iter().find(|(child, _)| *child == name) {
            return Some(*child);
        }
        if content.items.contains(&name) {
            return Some(module);
        }
        let hops = hops.checked_sub(1)?;
        if let Some(import) = content.paths.iter().find(|path| path.name == name) {
            return self.resolve(module, &import.parts, hops);
        }
        // Follow glob imports, but only those within this crate. Following a glob import from another crate would require
        // resolving that crate's name, and that lookup would search all the other glob imports again.
        let is_ours = |path: &&Path<'_>| match path.parts.first() {
            Some(first) if path.name == "*" => {
                matches!(*first, "crate" | "self" | "super")
                    || children.iter().any(|(child, _)| child == first)
            }
            _ => false,
        };
        let modules = content.paths.iter().filter(is_ours);
        let mut others = modules.filter_map(|path| self.resolve(module, &path.parts, hops));
        others.find_map(|other| if other == module { None } else { self.find(other, name, hops) })
    }
}

impl<'a> Content<'a> {
    fn read(source: &Source<'a>) -> Self {
        let tokens = source.tokens_without_tests();
        let mut content = Self::default();
        // The current brace depth, and the depth at which each open inline module began.
        let (mut depth, mut inline) = (0, Vec::new());
        let mut next = 0;
        while next < tokens.len() {
            let here = next;
            let after = tokens.get(here + 1).map_or("", |token| token.text);
            next += 1;
            // Matching on bytes is faster, because a match on `str` compares with each arm in turn.
            match tokens[here].text.as_bytes() {
                b"{" => depth += 1,
                b"}" => {
                    depth -= 1;
                    inline.pop_if(|began| *began == depth);
                }
                // `use<'a>` is a capture list, not an import.
                b"use" if after != "<" => {
                    let begin = content.paths.len();
                    next = content.read_import(&tokens, next, &[]);
                    content.paths[begin..].iter_mut().for_each(|path| path.make_file_relative(inline.len()));
                }
                // The path in `pub(in crate::a)` is a visibility restriction, not an import.
                b"in" if here > 0 && tokens[here - 1].text == "(" => next += 1,
                b"mod" if tokens.get(here + 2).is_some_and(|token| token.text == ";") => {
                    content.children.push(after);
                    next += 2;
                }
                b"mod" => {
                    content.items.extend((depth == 0).then_some(after));
                    inline.push(depth);
                }
                b"struct" | b"enum" | b"trait" | b"type" | b"fn" | b"const" | b"static" | b"union"
                    if depth == 0 =>
                {
                    content.items.push(after);
                }
                [b'a'..=b'z', ..] if after == "::" => {
                    let mut path = read_path(&tokens[here..]);
                    next = here + 2 * path.parts.len() - 1;
                    path.make_file_relative(inline.len());
                    content.paths.push(path);
                }
                _ => {}
            }
        }
        content
    }

    /// Parses a `use` tree or subtree, and returns the index of the token that ends it.
    fn read_import(&mut self, tokens: &[Token<'a>], mut next: usize, before: &[&'a str]) -> usize {
        let begin = next;
        let (mut parts, mut name) = (before.to_vec(), None);
        while let Some(token) = tokens.get(next) {
            match token.text {
                ";" | "," | "}" => break,
                "::" => {}
                "{" => {
                    while tokens.get(next).is_some_and(|token| matches!(token.text, "{" | ",")) {
                        next = self.read_import(tokens, next + 1, &parts);
                    }
                    return next + 1;
                }
                "as" => {
                    next += 1;
                    name = tokens.get(next).map(|token| token.text);
                }
                "*" => name = Some("*"),
                "self" if !parts.is_empty() => {}
                part => parts.push(part),
            }
            next += 1;
        }
        if next > begin
            && let Some(name) = name.or(parts.last().copied())
        {
            self.paths.push(Path { parts, name, at: tokens[begin].at });
        }
        next
    }
}

/// Parses the path at the start of `tokens`, up to a generic argument or another token that is not a name.
fn read_path<'a>(tokens: &[Token<'a>]) -> Path<'a> {
    let is_name =
        |token: &Token<'_>| token.text.starts_with(|first: char| first.is_alphabetic() || first == '_');
    let mut parts = vec![tokens[0].text];
    let mut rest = &tokens[1..];
    while let [colons, name, after @ ..] = rest
        && colons.text == "::"
        && is_name(name)
    {
        parts.push(name.text);
        rest = after;
    }
    Path { parts, name: "", at: tokens[0].at }
}

impl Path<'_> {
    /// Makes the path relative to its file. `modules` is the number of inline modules (`mod a { … }`) that enclose the
    /// path. Each leading `super` leaves one inline module. The path leaves the file only if it has further `super`s after
    /// leaving all inline modules.
    fn make_file_relative(&mut self, modules: usize) {
        let ups = self.parts.iter().take_while(|part| **part == "super").count();
        if ups > modules {
            self.parts.drain(..modules);
        } else if ups > 0 {
            self.parts.splice(..ups, ["self"]);
        }
    }
}
