//! Tests how a real `dht` process stores, loads and exchanges its data. These tests generate load, so the plain `scripts/test` leaves
//! them out.

mod durability;
mod exchange;
mod kept;
mod loading;
mod power;
mod resident_memory;
