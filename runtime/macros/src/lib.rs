//! The attribute `#[ringwise::message]`.
#![forbid(unsafe_code)]

use proc_macro::TokenStream;

/// Marks a struct or an enum as a message between the cores of a service. Your own types that it contains need the
/// attribute too.
///
/// For a type `X`, the attribute generates `ArchivedX`, which the receiving core reads in place. An archived `Vec<u8>`
/// dereferences to a slice, and `to_native` converts an archived number to a native one.
#[proc_macro_attribute]
pub fn message(_: TokenStream, item: TokenStream) -> TokenStream {
    // These paths let a service depend on `ringwise` alone, without `rkyv`.
    let attributes = "#[derive(::ringwise::rkyv::Archive, ::ringwise::rkyv::Serialize)] \
                      #[rkyv(crate = ::ringwise::rkyv)]";
    let mut marked: TokenStream = attributes.parse().expect("the attributes are valid Rust");
    marked.extend(item);
    marked
}
