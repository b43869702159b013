//! Fuzzes the normalization of paths.
#![no_main]

use wire::http::path::{encode, has_dots, normalize};

libfuzzer_sys::fuzz_target!(|path: &str| {
    let Ok(normal) = normalize(&format!("/{path}")) else { return };
    assert!(normal.starts_with(b"/") && !normal.contains(&0));
    assert!(!has_dots(&normal) && !normal.windows(2).any(|pair| pair == b"//"));
    let mut encoded = String::new();
    encode(&normal, &mut encoded);
    assert_eq!(normalize(&encoded), Ok(normal), "the normal form must have only one reading");
});
