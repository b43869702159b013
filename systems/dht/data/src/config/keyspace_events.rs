//! The value of `notify-keyspace-events`.

use core::fmt::{self, Write as _};
use core::str::FromStr;
use rkyv::{Archive, Deserialize, Serialize};

/// A set of classes of keyspace notifications, and of the channels on which they are published. Its text form uses the same letters as
/// Redis, for example `KEA`.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct KeyspaceEvents(u16);

/// One class of notifications.
pub(crate) type Class = KeyspaceEvents;

impl KeyspaceEvents {
    pub(crate) const GENERIC: Self = Self(1 << 0);
    pub(crate) const STRING: Self = Self(1 << 1);
    pub(crate) const LIST: Self = Self(1 << 2);
    pub(crate) const SET: Self = Self(1 << 3);
    pub(crate) const HASH: Self = Self(1 << 4);
    pub(crate) const SORTED_SET: Self = Self(1 << 5);
    pub(crate) const EXPIRED: Self = Self(1 << 6);
    pub(crate) const EVICTED: Self = Self(1 << 7);
    pub(crate) const STREAM: Self = Self(1 << 8);
    const MODULE: Self = Self(1 << 9);
    /// All of the classes above.
    const ALL: Self = Self((1 << 10) - 1);
    pub(crate) const NEW_KEY: Self = Self(1 << 10);
    /// Events are published on `__keyspace@<database>__:<key>`.
    pub(crate) const KEYSPACE: Self = Self(1 << 11);
    /// Events are published on `__keyevent@<database>__:<event>`.
    pub(crate) const KEYEVENT: Self = Self(1 << 12);
    pub(crate) const KEY_MISS: Self = Self(1 << 13);
    pub(crate) const OVERWRITTEN: Self = Self(1 << 14);
    pub(crate) const TYPE_CHANGED: Self = Self(1 << 15);

    /// The letters in the order in which they are displayed.
    const LETTERS: [(char, Self); 17] = [
        ('A', Self::ALL),
        ('g', Self::GENERIC),
        ('$', Self::STRING),
        ('l', Self::LIST),
        ('s', Self::SET),
        ('h', Self::HASH),
        ('z', Self::SORTED_SET),
        ('x', Self::EXPIRED),
        ('e', Self::EVICTED),
        ('t', Self::STREAM),
        ('d', Self::MODULE),
        ('n', Self::NEW_KEY),
        ('o', Self::OVERWRITTEN),
        ('c', Self::TYPE_CHANGED),
        ('K', Self::KEYSPACE),
        ('E', Self::KEYEVENT),
        ('m', Self::KEY_MISS),
    ];

    /// Whether this set has every member of `other`.
    #[inline]
    pub(crate) fn contains(self, other: Self) -> bool {
        self.0 & other.0 == other.0
    }

    #[inline]
    pub(crate) fn reports_replacements(self) -> bool {
        self.0 & (Self::OVERWRITTEN.0 | Self::TYPE_CHANGED.0) != 0
    }
}

impl FromStr for KeyspaceEvents {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        text.chars().try_fold(Self::default(), |events, letter| {
            let found = Self::LETTERS.iter().find(|(known, _)| *known == letter);
            let (_, added) = found.ok_or("Invalid event class character. Use 'Ag$lshzxeKEtmdn'.")?;
            Ok(Self(events.0 | added.0))
        })
    }
}

impl fmt::Display for KeyspaceEvents {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut rest = *self;
        if rest.contains(Self::ALL) {
            // Redis does not display `n`, `o` and `c` together with `A`, although `A` does not include them.
            rest.0 &= !(Self::NEW_KEY.0 | Self::OVERWRITTEN.0 | Self::TYPE_CHANGED.0);
        }
        for (letter, events) in Self::LETTERS {
            if rest.contains(events) {
                rest.0 &= !events.0;
                f.write_char(letter)?;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn letters_are_displayed_in_the_order_of_redis() {
        for (text, shown) in
            [("", ""), ("KA", "AK"), ("EKn$g", "g$nKE"), ("mg$lshzxetdE", "AEm"), ("nAK", "AK")]
        {
            assert_eq!(text.parse::<KeyspaceEvents>().map(|events| events.to_string()).as_deref(), Ok(shown));
        }
        assert!("KEy".parse::<KeyspaceEvents>().is_err());
    }
}
