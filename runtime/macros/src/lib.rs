//! The attribute `#[ringwise::message]`.
#![forbid(unsafe_code)]

use proc_macro::TokenStream;

/// Marks a struct or an enum as a message between the cores of a service. If the message contains other types that you
/// have defined, mark those types with the attribute too.
///
/// For a type `X`, the attribute generates `ArchivedX`, which the receiving core reads in place. An archived `Vec<u8>`
/// dereferences to a slice, and `to_native` converts an archived number to a native one.
///
/// `#[ringwise::message(owned)]` also derives `rkyv::Deserialize`. You can then copy a received message into an owned
/// `X` with `X::from_archived(message)`, a method of the trait `FromArchived`.
#[proc_macro_attribute]
pub fn message(options: TokenStream, item: TokenStream) -> TokenStream {
    // `Deserialize` is derived only on request. The user may have implemented it already, which a macro cannot detect,
    // and a second implementation would not compile.
    let deserialize = if options.to_string() == "owned" { "::ringwise::rkyv::Deserialize" } else { "" };
    // These paths let a service depend on `ringwise` alone, without `rkyv`.
    let attributes = format!(
        "#[derive(::ringwise::rkyv::Archive, ::ringwise::rkyv::Serialize, {deserialize})] \
         #[rkyv(crate = ::ringwise::rkyv)]"
    );
    let mut marked: TokenStream = attributes.parse().expect("the attributes are valid Rust");
    marked.extend(item);
    marked
}
