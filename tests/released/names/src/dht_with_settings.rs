//! `DhtWithSettings` was a struct in release 3780d8d, and is now a type alias.

use dht::{DhtWithSettings, FullConfig, Message, MoveStage, View};
use machine::{Instant, Service};
use std::fmt::Debug;
use std::ops::RangeInclusive;

const fn is_service<S: Service<Config = FullConfig, Message = Message> + Debug + Send>() {}

const _: () = is_service::<DhtWithSettings>();
const _: fn(&DhtWithSettings) -> Option<View> = DhtWithSettings::view;
const _: fn(&DhtWithSettings, Instant) -> Vec<RangeInclusive<u16>> = DhtWithSettings::admitted_slots;
const _: fn(&DhtWithSettings) -> Option<MoveStage> = DhtWithSettings::move_stage;
const _: fn(&DhtWithSettings) -> Option<u64> = DhtWithSettings::last_operation;
const _: fn(&DhtWithSettings, &[u8]) -> bool = DhtWithSettings::is_importing;
