//! Reads the RDB format.
