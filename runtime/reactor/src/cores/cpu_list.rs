//! Parses lists of CPUs in the notation of Linux.

/// Returns the CPUs of a list such as `0,2-5`, in the order of the list.
///
/// # Errors
/// Returns a message that names the first part that is neither a number up to 65,535 nor an ascending range.
pub fn parse_cpu_list(text: &str) -> Result<Vec<usize>, String> {
    let mut cpus = Vec::new();
    for part in text.split(',') {
        let (first, last) = part.split_once('-').unwrap_or((part, part));
        match (first.trim().parse::<u16>(), last.trim().parse::<u16>()) {
            (Ok(first), Ok(last)) if first <= last => cpus.extend((first..=last).map(usize::from)),
            _ => return Err(format!("{part:?} is neither a core's number nor a range such as 2-5")),
        }
    }
    Ok(cpus)
}
