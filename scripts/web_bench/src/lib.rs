//! The parts that the benchmarks' servers share. In the JSON service, `PUT /items/{id}` stores an item in memory, and `GET /items/{id}`
//! returns it.

pub mod bank;

use serde::{Deserialize, Serialize};
use std::collections::HashMap;

#[derive(Clone, Serialize, Deserialize)]
pub struct Item {
    name: String,
    cents: u64,
    tags: Vec<String>,
}

pub type Items = HashMap<String, Item>;

pub fn address() -> String {
    std::env::args().nth(1).expect("the first argument is the address to listen at")
}
