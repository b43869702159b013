//! Implements the traits for formatting that handles and guards have in common.

/// Implements `Debug` for generic types, with only their names.
macro_rules! debug_by_name {
    ($($name:ident <$($lifetime:lifetime,)? T>),*) => {$(
        impl<T> std::fmt::Debug for $name<$($lifetime,)? T> {
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                f.debug_struct(stringify!($name)).finish_non_exhaustive()
            }
        }
    )*};
}

/// Implements `Deref`, `Debug` and `Display` for guards, through their field `value`.
macro_rules! act_as_value {
    ($($guard:ty),*) => {$(
        impl<T: ?Sized> std::ops::Deref for $guard {
            type Target = T;

            fn deref(&self) -> &T {
                &self.value
            }
        }

        impl<T: ?Sized + std::fmt::Debug> std::fmt::Debug for $guard {
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                T::fmt(self, f)
            }
        }

        impl<T: ?Sized + std::fmt::Display> std::fmt::Display for $guard {
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                T::fmt(self, f)
            }
        }
    )*};
}

/// Implements `DerefMut` in the same way.
macro_rules! act_as_mutable_value {
    ($($guard:ty),*) => {$(
        impl<T: ?Sized> std::ops::DerefMut for $guard {
            fn deref_mut(&mut self) -> &mut T {
                &mut self.value
            }
        }
    )*};
}

pub(super) use {act_as_mutable_value, act_as_value, debug_by_name};
