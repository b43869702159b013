//! Requests that need the loads of all units. Every core is queried, and the response is sent after the last reply.

use super::{Api, reply_here, state};
use crate::config::Config;
use crate::message::{Cx, Message, Recipient};
use crate::topology::{NetworkState, UnitId};
use crate::wave::WaveId;
use crate::wave::recording::Step;
use std::collections::BTreeMap;
use web::RequestId;

#[derive(Clone, Copy, Debug)]
pub(super) enum QueryKind {
    /// A unit's properties and load.
    Specs(UnitId),
    /// The average number of tasks per CPU.
    Imbalance,
    /// The state of the whole network, which the web page requests when it opens.
    State,
    /// The state of the network, together with the recorded steps from which the web page replays a finished wave.
    Wave(WaveId),
}

#[derive(Debug)]
pub(super) struct LoadQuery {
    request: RequestId,
    kind: QueryKind,
    /// The number of tasks of each live unit.
    loads: BTreeMap<UnitId, u32>,
    /// Reports on finished waves, as comma-separated JSON objects without the enclosing `[` and `]`.
    reports: String,
    steps: Vec<Step>,
    steps_more: u64,
    /// The number of cores that have not replied yet.
    waiting: u16,
}

impl Api {
    pub(super) fn query_loads(&mut self, request: RequestId, kind: QueryKind, cx: &mut impl Cx) {
        self.last_query += 1;
        let query = LoadQuery {
            request,
            kind,
            loads: BTreeMap::new(),
            reports: String::new(),
            steps: Vec::new(),
            steps_more: 0,
            waiting: cx.shard().cores,
        };
        self.queries.insert(self.last_query, query);
        let reply_to = reply_here(Recipient::LoadQuery(self.last_query), cx);
        let wave = if let QueryKind::Wave(wave) = kind { Some(wave.to_bits()) } else { None };
        cx.send_to_all_cores(Message::GetLoads { reply_to, wave });
    }

    pub(crate) fn add_loads(
        &mut self,
        recipient: Recipient,
        loads: impl Iterator<Item = (UnitId, u32)>,
        reports: &str,
        (steps, steps_more): (impl Iterator<Item = Step>, u64),
        (network, config): (&NetworkState, &Config),
        cx: &mut impl Cx,
    ) {
        let Recipient::LoadQuery(number) = recipient else { return };
        let Some(query) = self.queries.get_mut(&number) else { return };
        query.loads.extend(loads);
        query.reports.push_str(reports);
        query.steps.extend(steps);
        query.steps_more += steps_more;
        query.waiting -= 1;
        if query.waiting > 0 {
            return;
        }
        let Some(query) = self.queries.remove(&number) else { return };
        let text = match query.kind {
            QueryKind::Specs(unit) => {
                let load = query.loads.get(&unit);
                match load.and_then(|load| state::specs(unit, *load, &network.graph)) {
                    Some(specs) => specs,
                    None => return self.refuse_unit(query.request, cx),
                }
            }
            QueryKind::Imbalance => state::imbalance(&query.loads, &network.graph),
            QueryKind::State => state::all(&query.loads, &query.reports, network, config, cx),
            QueryKind::Wave(wave) if query.reports.is_empty() || query.steps.is_empty() => {
                let message = format!(
                    "there is no record of a finished wave {wave}: only the last 64 are kept, and networks with \
                     more than 256 units are recorded only while a page is open"
                );
                return self.server.refuse(query.request, 404, &message, cx);
            }
            QueryKind::Wave(wave) => {
                let all = state::all(&query.loads, &query.reports, network, config, cx);
                state::with_steps(all, wave, &query.reports, (&query.steps, query.steps_more))
            }
        };
        self.respond(query.request, text.as_bytes(), cx);
    }
}
