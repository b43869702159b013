//! These services were structs in release 0.1.2, and are now type aliases.

use dht::{Dht, DhtWithSettings, FullConfig, Message, MoveStage, View};
use machine::{Instant, Service};
use scheduler::{ClientPage, ClientPageConfig};
use std::fmt::Debug;
use std::ops::RangeInclusive;
use std::panic::{RefUnwindSafe, UnwindSafe};
use waves::multiprocess::{MemberConfig, MemberProcess};
use waves::{Security, Waves};

const fn is_service<S: Service<Config = C, Message = M> + Send + Unpin, C, M>() {}
const fn is_debug<S: Debug>() {}
const fn is_shareable<S: Sync + UnwindSafe + RefUnwindSafe>() {}

const _: () = {
    is_service::<Dht, dht::Config, Message>();
    is_service::<DhtWithSettings, FullConfig, Message>();
    is_service::<Waves, waves::Config, waves::message::Message>();
    is_service::<MemberProcess, MemberConfig, waves::message::Message>();
    is_service::<ClientPage, ClientPageConfig, ()>();
    is_debug::<(Dht, DhtWithSettings, Waves, MemberProcess)>();
    is_shareable::<(Dht, DhtWithSettings, ClientPage)>();
};

// rustdoc omits the auto traits of hidden types, so `rust_api.txt` lacks them for these types too.
const _: () = {
    const fn is_movable<S: Send + Unpin>() {}
    is_movable::<(balancer::message::PoolChange, machine::TlsRole)>();
    is_shareable::<(balancer::message::PoolChange, machine::TlsRole)>();
};

// A service that wraps another one names its constants like this. That would not compile if the type had a parameter.
const _: [bool; 5] = [
    Dht::CAUSAL_DELIVERY,
    DhtWithSettings::CAUSAL_DELIVERY,
    Waves::CAUSAL_DELIVERY,
    MemberProcess::CAUSAL_DELIVERY,
    ClientPage::CAUSAL_DELIVERY,
];

const _: fn(&DhtWithSettings) -> Option<View> = DhtWithSettings::view;
const _: fn(&DhtWithSettings, Instant) -> Vec<RangeInclusive<u16>> = DhtWithSettings::admitted_slots;
const _: fn(&DhtWithSettings) -> Option<MoveStage> = DhtWithSettings::move_stage;
const _: fn(&DhtWithSettings) -> Option<u64> = DhtWithSettings::last_operation;
const _: fn(&DhtWithSettings, &[u8]) -> bool = DhtWithSettings::is_importing;
const _: fn(&mut Waves, &Security) = Waves::secure;
const _: fn(&mut MemberProcess, &Security) = MemberProcess::secure;
const _: fn(&mut ClientPage, web::Tokens) = ClientPage::set_tokens;
const _: fn(&mut ClientPage) = ClientPage::use_only_configured_nodes;
