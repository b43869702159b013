//! Formats the fields of INFO and CLIENT LIST.

use core::fmt::NumBuffer;
use std::borrow::Cow;

/// Formats a size with a unit, such as `1.50M`.
pub(super) fn human(bytes: u64) -> String {
    let units = [(30, "G"), (20, "M"), (10, "K")];
    match units.into_iter().find(|(shift, _)| bytes >> shift > 0) {
        Some((shift, unit)) => format!("{:.2}{unit}", bytes as f64 / (1_u64 << shift) as f64),
        None => format!("{bytes}B"),
    }
}

/// The value of a field. Integers and strings bypass `core::fmt`, which would take most of the command's time.
pub(crate) trait Shown {
    fn append_to(self, text: &mut String);
}

macro_rules! shown_as {
    ($value:ident => $text:expr; $($type:ty),*) => {$(
        impl Shown for $type {
            fn append_to(self, text: &mut String) {
                let $value = self;
                text.push_str($text);
            }
        }
    )*};
}

shown_as!(number => number.format_into(&mut NumBuffer::new()); u8, u16, u32, u64, usize, i32, i64);
shown_as!(string => string.as_ref(); &str, &String, String, Cow<'_, str>);

/// Appends a label, which includes any separators, and a value.
#[inline]
pub(crate) fn labeled(text: &mut String, label: &str, value: impl Shown) {
    text.push_str(label);
    value.append_to(text);
}

pub(super) fn line(text: &mut String, name: &str, value: impl Shown) {
    text.push_str(name);
    text.push(':');
    value.append_to(text);
    text.push_str("\r\n");
}
