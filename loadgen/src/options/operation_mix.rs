//! The kinds of operations, and their proportions in the load.

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) enum OperationKind {
    Get,
    Set,
    Del,
}

/// The relative weight of each kind of operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct OperationMix {
    pub(crate) get: u32,
    pub(crate) set: u32,
    pub(crate) del: u32,
}

/// Parses a mix such as `get=90,set=10`, `get=1` or `set=50,del=50`.
pub(crate) fn parse(text: &str) -> Result<OperationMix, String> {
    let wrong = || format!("{text:?} is not a valid mix: write get=90,set=10 (also del=)");
    let mut mix = OperationMix { get: 0, set: 0, del: 0 };
    for part in text.split(',') {
        let (name, weight) = part.split_once('=').ok_or_else(wrong)?;
        let weight: u32 = weight.trim().parse().map_err(|_| wrong())?;
        let field = match name.trim() {
            "get" => &mut mix.get,
            "set" => &mut mix.set,
            "del" => &mut mix.del,
            _ => return Err(wrong()),
        };
        *field = weight;
    }
    let sum = u64::from(mix.get) + u64::from(mix.set) + u64::from(mix.del);
    if sum == 0 || sum > u64::from(u32::MAX) { Err(wrong()) } else { Ok(mix) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mixes_are_parsed() {
        assert_eq!(parse("get=90,set=10"), Ok(OperationMix { get: 90, set: 10, del: 0 }));
        assert_eq!(parse("del=1"), Ok(OperationMix { get: 0, set: 0, del: 1 }));
        assert!(parse("get=0").is_err() && parse("put=1").is_err() && parse("get").is_err());
    }
}
