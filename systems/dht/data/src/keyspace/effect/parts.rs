//! Divides encoded effects among the cores that must apply them, without copying them.

use super::{Effect, Scope};
use core::ops::Range;
use state::Slot;

/// The byte ranges of the effects that concern one core, in their order.
pub type Part = Vec<Range<usize>>;

/// An `Effect::Move` whose keys belong to different cores. Both must apply all earlier effects before it, and all later ones after it.
#[derive(Debug, PartialEq, Eq)]
pub struct Crossing {
    pub effect: Range<usize>,
    pub from: usize,
    pub to: usize,
}

/// The reason why [`divide`] has not reached the end of its record.
#[derive(Debug, PartialEq, Eq)]
pub enum Obstacle {
    Invalid,
    /// The caller may continue after this effect, because an `Effect::Key` always precedes the next change of a key.
    Crossing(Crossing),
}

/// Adds each of the effects in `bytes[record]` to the part of its key's owner, or to all parts if it concerns no key. `owner_of` returns
/// an index into `parts`.
pub fn divide(
    bytes: &[u8],
    record: Range<usize>,
    owner_of: impl Fn(Slot) -> usize,
    parts: &mut [Part],
) -> Result<(), Obstacle> {
    let mut rest = &bytes[record.clone()];
    let mut owner = None;
    while !rest.is_empty() {
        let start = record.end - rest.len();
        let effect = Effect::read(&mut rest).ok_or(Obstacle::Invalid)?;
        let end = record.end - rest.len();
        let add = |part: &mut Part| match part.last_mut() {
            Some(last) if last.end == start => last.end = end,
            _ => part.push(start..end),
        };
        match effect.scope() {
            Scope::NewKey(slot) => add(&mut parts[*owner.insert(owner_of(slot))]),
            Scope::Key => owner.into_iter().for_each(|owner| add(&mut parts[owner])),
            Scope::TwoKeys(slots) => match slots.map(&owner_of) {
                [from, to] if from == to => add(&mut parts[to]),
                [from, to] => return Err(Obstacle::Crossing(Crossing { effect: start..end, from, to })),
            },
            Scope::Databases | Scope::Shard => parts.iter_mut().for_each(add),
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_core_gets_the_effects_on_its_keys_and_those_on_no_key() {
        let key = |number| Effect::Key { database: 0, slot: Slot::new(number).unwrap(), name: b"key" };
        let encode = |effects: &[Effect<'_>]| {
            let mut bytes = Vec::new();
            effects.iter().for_each(|effect| effect.write(&mut bytes));
            bytes
        };
        let (delete, swap, persist) = (Effect::Delete, Effect::Swap(0, 1), Effect::Expiry(None));
        let bytes = encode(&[key(0), delete, key(1), swap, persist, key(0), persist]);
        let mut parts = vec![Part::new(); 3];
        assert!(divide(&bytes, 0..bytes.len(), Slot::index, &mut parts).is_ok());
        let of =
            |core: usize| Vec::from_iter(parts[core].iter().cloned().flatten().map(|index| bytes[index]));
        assert_eq!(of(0), encode(&[key(0), delete, swap, key(0), persist]));
        assert_eq!(of(1), encode(&[key(1), swap, persist]));
        assert_eq!(of(2), encode(&[swap]));
        assert!(divide(&bytes, 0..bytes.len() - 1, Slot::index, &mut parts).is_err());
    }
}
