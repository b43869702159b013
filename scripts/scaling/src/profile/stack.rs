//! Parses the output of `perf script`, expands each frame into its inlined functions, and counts equal stacks.

use super::segment::Segments;
use crate::process::output_for;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::path::Path;
use std::process::Command;

/// The lowest kernel address on 64-bit Linux.
const KERNEL_FROM: u64 = 1 << 63;

/// The `perf` arguments that print stacks.
pub(crate) const SCRIPT: [&str; 4] = ["script", "--no-inline", "-F", "comm,tid,ip,sym,dso"];

/// Stacks, outermost frame first, and how often each was seen.
#[derive(Debug, Default)]
pub(super) struct Stacks(BTreeMap<Vec<String>, u64>);

/// A frame as perf prints it.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Frame {
    /// A kernel address, or an offset in the program's file.
    address: u64,
    symbol: String,
    /// The file name without its directory.
    file: String,
}

impl Stacks {
    /// Parses the text that `perf` prints when it is run with the arguments [`SCRIPT`]. The text may come from another machine.
    pub(super) fn printed(text: &str, program: &Path) -> Result<Self, String> {
        let stacks = parse(text);
        let name = program.file_name().unwrap_or_default().to_string_lossy().into_owned();
        let places = stacks.iter().flat_map(|stack| places(stack, &name).into_iter().map(|(_, place)| place));
        let folded = unfold(program, &places.collect())?;
        let mut all = Self::default();
        for stack in &stacks {
            all.add(stack, &name, &folded);
        }
        Ok(all)
    }

    fn add(&mut self, stack: &[Frame], program: &str, folded: &BTreeMap<u64, Vec<String>>) {
        let mut frames = Vec::new();
        let places: BTreeMap<usize, u64> = places(stack, program).into_iter().collect();
        for (depth, frame) in stack.iter().enumerate() {
            match places.get(&depth).and_then(|place| folded.get(place)) {
                Some(functions) => frames.extend(functions.iter().cloned()),
                None if frame.address >= KERNEL_FROM => frames.push(format!("{}_[k]", frame.symbol)),
                None => frames.push(frame.symbol.clone()),
            }
        }
        frames.reverse();
        *self.0.entry(frames).or_default() += 1;
    }

    /// Returns the total number of samples.
    pub(super) fn samples(&self) -> u64 {
        self.0.values().sum()
    }

    /// Iterates in sorted order, so stacks with a common prefix are adjacent.
    pub(super) fn iter(&self) -> impl Iterator<Item = (&[String], u64)> {
        self.0.iter().map(|(frames, samples)| (&frames[..], *samples))
    }

    /// Formats one line per stack: its frames separated by semicolons, then its sample count.
    pub(super) fn folded(&self) -> String {
        self.iter().fold(String::new(), |mut text, (frames, samples)| {
            let _ = writeln!(text, "{} {samples}", frames.join(";"));
            text
        })
    }
}

/// Parses blocks separated by empty lines. Each block has a thread name and then one frame per line, with the innermost
/// frame first.
fn parse(text: &str) -> Vec<Vec<Frame>> {
    let blocks = text.split("\n\n").map(|block| {
        block
            .lines()
            .filter(|line| line.starts_with(char::is_whitespace))
            .filter_map(frame)
            .collect::<Vec<_>>()
    });
    blocks.filter(|stack| !stack.is_empty()).collect()
}

/// Parses `  ADDRESS SYMBOL (FILE)`. The symbol may contain spaces and parentheses.
fn frame(line: &str) -> Option<Frame> {
    let (address, rest) = line.trim().split_once(' ')?;
    let (symbol, file) = rest.rsplit_once(" (")?;
    let file = file.trim_end_matches(')').rsplit('/').next()?;
    let symbol = if symbol == "[unknown]" { format!("[{file}]") } else { plain_name(symbol) };
    Some(Frame { address: u64::from_str_radix(address, 16).ok()?, symbol, file: file.to_owned() })
}

/// For each frame that belongs to `program`, returns the frame's depth and the file offset to look up with addr2line.
/// The address of an outer frame is a return address, so 1 is subtracted to get an address inside the call instruction.
fn places(stack: &[Frame], program: &str) -> Vec<(usize, u64)> {
    let own = stack.iter().enumerate().filter(|(_, frame)| frame.file == program);
    own.map(|(depth, frame)| (depth, frame.address - u64::from(depth > 0))).collect()
}

/// Returns the inlined functions at each offset, innermost first.
fn unfold(program: &Path, places: &BTreeSet<u64>) -> Result<BTreeMap<u64, Vec<String>>, String> {
    let segments = Segments::read(program)?;
    let addresses: BTreeMap<u64, u64> =
        places.iter().map(|place| (segments.address(*place), *place)).collect();
    let input: String = addresses.keys().map(|address| format!("{address:#x}\n")).collect();
    let mut command = Command::new("addr2line");
    let by_address =
        functions(&output_for(command.args(["-a", "-f", "-i", "-C", "-e"]).arg(program), &input)?);
    let place = |(address, functions)| Some((*addresses.get(&address)?, functions));
    Ok(by_address.into_iter().filter_map(place).collect())
}

/// Parses addr2line's output: each address is followed by two lines per function. The first line has the function's
/// name, and the second has its source location.
fn functions(text: &str) -> BTreeMap<u64, Vec<String>> {
    let mut all: BTreeMap<u64, Vec<String>> = BTreeMap::new();
    let (mut place, mut is_name) = (0, true);
    for line in text.lines() {
        if let Some(address) = line.strip_prefix("0x").and_then(|hex| u64::from_str_radix(hex, 16).ok()) {
            (place, is_name) = (address, true);
            continue;
        }
        if is_name && line != "??" {
            all.entry(place).or_default().push(plain_name(line));
        }
        is_name = !is_name;
    }
    all
}

/// Removes the generic arguments from a function's name. They name types of other crates, which would put the function into the wrong
/// group. The semicolon of an array type becomes a comma, because semicolons separate the frames of a folded stack.
fn plain_name(symbol: &str) -> String {
    let mut name = String::new();
    let mut depth = 0_usize;
    // The arrow of a function type is not a closing bracket.
    for character in symbol.replace("->", "→").replace("::<", "<").chars() {
        match character {
            '<' if depth > 0 || name.ends_with(char::is_alphanumeric) => depth += 1,
            '>' if depth > 0 => depth -= 1,
            _ if depth > 0 => {}
            ';' => name.push(','),
            _ => name.push(character),
        }
    }
    name
}

#[cfg(test)]
mod tests {
    use super::*;

    const PERF_OUTPUT: &str = "dht-0-1 15363 \n\tffffffff821d9a67 rb_first ([kernel.kallsyms])\n\
                        \t          10aba4 __send (/usr/lib/libc.so.6)\n\
                        \t            1234 <A as b::C>::read (x) (/x/dht)\n\n\
                        dht-0-1 15363 \n\t             99 [unknown] (/x/dht)\n\n";

    #[test]
    fn frame_names_may_contain_spaces_and_parentheses() {
        let stacks = parse(PERF_OUTPUT);
        assert_eq!(stacks.iter().map(Vec::len).collect::<Vec<_>>(), [3, 1]);
        assert_eq!(stacks[0][2].symbol, "<A as b::C>::read (x)");
        assert_eq!((stacks[0][2].address, stacks[0][2].file.as_str()), (0x1234, "dht"));
        assert_eq!(stacks[1][0].symbol, "[dht]");
    }

    #[test]
    fn names_have_no_generic_arguments() {
        let names = [
            ("<reactor::Core<dht::Dht<dht::Settings>>>::turn", "<reactor::Core>::turn"),
            (
                "core::ptr::drop_in_place::<fn() -> wire::Frame>::{closure#0}",
                "core::ptr::drop_in_place::{closure#0}",
            ),
            ("<[u8; 4] as core::convert::From<u32>>::from", "<[u8, 4] as core::convert::From>::from"),
        ];
        for (symbol, expected) in names {
            assert_eq!(plain_name(symbol), expected);
        }
    }

    #[test]
    fn frames_are_expanded_into_inlined_functions() {
        let printed = "0x0000000000001233\nwire::read::<dht::Request>\na.rs:1\ndht::plain\nb.rs:2\n\
                    0x0000000000000099\n??\n??:0\n";
        let folded = functions(printed);
        let mut all = Stacks::default();
        parse(PERF_OUTPUT).iter().for_each(|stack| all.add(stack, "dht", &folded));
        assert_eq!(all.folded(), "[dht] 1\ndht::plain;wire::read;__send;rb_first_[k] 1\n");
        assert_eq!(all.samples(), 2);
    }
}
