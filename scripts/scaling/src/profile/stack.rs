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
    let symbol = if symbol == "[unknown]" { format!("[{file}]") } else { symbol.to_owned() };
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
            all.entry(place).or_default().push(without_hash(line).to_owned());
        }
        is_name = !is_name;
    }
    all
}

/// Strips the compiler's hash from `name::h0123456789abcdef`.
fn without_hash(name: &str) -> &str {
    match name.rsplit_once("::h") {
        Some((name, hash)) if hash.len() == 16 && hash.bytes().all(|byte| byte.is_ascii_hexdigit()) => name,
        _ => name,
    }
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
    fn frames_are_expanded_into_inlined_functions() {
        let printed = "0x0000000000001233\nwire::read::h0123456789abcdef\na.rs:1\ndht::plain\nb.rs:2\n\
                    0x0000000000000099\n??\n??:0\n";
        let folded = functions(printed);
        let mut all = Stacks::default();
        parse(PERF_OUTPUT).iter().for_each(|stack| all.add(stack, "dht", &folded));
        assert_eq!(all.folded(), "[dht] 1\ndht::plain;wire::read;__send;rb_first_[k] 1\n");
        assert_eq!(all.samples(), 2);
    }
}
