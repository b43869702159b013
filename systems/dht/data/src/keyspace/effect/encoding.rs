//! The encoding of the fields of an effect. Numbers are varints, and byte strings have their length in front.

use crate::config::DATABASES;
use crate::values::list::End;
use crate::values::varint;

/// Appends fixed bytes, then numbers, then byte strings.
#[inline(always)]
pub(super) fn write(head: &[u8], numbers: &[u64], strings: &[&[u8]], into: &mut Vec<u8>) {
    into.extend_from_slice(head);
    for number in numbers {
        varint::write(*number, into);
    }
    for string in strings {
        varint::write(string.len() as u64, into);
        into.extend_from_slice(string);
    }
}

/// Reads the fields of an effect. Each method returns `None` if the bytes are invalid.
pub(super) struct Reader<'a>(pub(super) &'a [u8]);

impl<'a> Reader<'a> {
    pub(super) fn byte(&mut self) -> Option<u8> {
        self.0.split_off_first().copied()
    }

    pub(super) fn database(&mut self) -> Option<u8> {
        self.byte().filter(|database| *database < DATABASES)
    }

    pub(super) fn end(&mut self) -> Option<End> {
        [End::Front, End::Back].get(usize::from(self.byte()?)).copied()
    }

    pub(super) fn number(&mut self) -> Option<u64> {
        let (number, length) = varint::read(self.0)?;
        self.0 = &self.0[length..];
        Some(number)
    }

    pub(super) fn optional(&mut self) -> Option<Option<u64>> {
        self.number().map(|number| (number != 0).then_some(number))
    }

    pub(super) fn bytes(&mut self) -> Option<&'a [u8]> {
        let length = usize::try_from(self.number()?).ok()?;
        self.0.split_off(..length)
    }
}
