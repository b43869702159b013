//! Writes the RDB format.
