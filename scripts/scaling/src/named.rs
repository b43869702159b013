//! Enums whose variants have names, for use in tables and saved results.

/// An enum declared with `named!`.
pub(crate) trait Named: Copy + ToString + 'static {
    const ALL: &'static [Self];

    /// Returns the variant with this name.
    fn named(name: &str) -> Option<Self> {
        Self::ALL.iter().copied().find(|one| one.to_string() == name)
    }
}

/// Declares an enum in which each variant is followed by its name, and implements `Named` and `Display` for it.
macro_rules! named {
    ($(#[$outer:meta])* $visible:vis enum $name:ident { $($(#[$inner:meta])* $variant:ident = $text:literal,)+ }) => {
        $(#[$outer])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        $visible enum $name {
            $($(#[$inner])* $variant,)+
        }

        impl $crate::named::Named for $name {
            const ALL: &'static [Self] = &[$(Self::$variant,)+];
        }

        impl std::fmt::Display for $name {
            fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                out.write_str(match self {
                    $(Self::$variant => $text,)+
                })
            }
        }
    };
}
pub(crate) use named;
