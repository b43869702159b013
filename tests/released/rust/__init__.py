"""Reads and compares the Rust API, for `rust_api.py` and `documented_types.py`."""
