//! `GET /groups`, and `GET` and `DELETE /groups/{name}`. A group is a named set of tasks, its *members*, which are spread over all cores.
//! Each core summarizes the members that it owns, and the core that received the request merges these parts.
//! `GET /names` counts the tasks of each function name in the same way.

use super::responses::{self, GroupSummary, NAMES_MAX, is_listed_name};
use super::routes::Endpoint;
use super::{Api, broadcast_query, requests};
use crate::message::{ArchivedGroupPart, Cx, GroupPart, Message, Response};
use crate::persistence::Store;
use crate::tasks::{StateName, Tasks};
use crate::uuid::Uuid;
use machine::CoreId;
use std::collections::BTreeMap;
use web::{Request, RequestId};

/// The maximum number of groups in a listing. Groups whose names sort later are left out.
pub(super) const GROUPS_MAX: usize = 10_000;

/// A query that some cores have not answered yet.
#[derive(Debug)]
pub(super) struct GroupQuery {
    request: RequestId,
    endpoint: Endpoint,
    /// The requested group, or `None` for a listing.
    name: Option<String>,
    offset: usize,
    limit: usize,
    groups: BTreeMap<String, GroupSummary>,
    /// The first `offset + limit` members from each core, as pairs of index in the group and task ID.
    members: Vec<(u64, Uuid)>,
    missing_parts: u16,
}

impl Api {
    pub(super) fn query_groups(
        &mut self,
        request: &Request<'_, Endpoint>,
        cx: &mut impl Cx,
    ) -> Result<(), Response> {
        let name = (request.to == Endpoint::Group).then(|| requests::group_name(request));
        let (offset, limit) = if name.is_some() { requests::group_page(request)? } else { (0, 0) };
        self.last_query += 1;
        let members_max = offset.saturating_add(limit) as u64;
        let number = self.last_query;
        cx.send_to_all_cores(if request.to == Endpoint::Names {
            Message::QueryNames { number }
        } else {
            Message::QueryGroups { number, name: name.clone(), members_max }
        });
        let query = GroupQuery {
            request: request.id,
            endpoint: request.to,
            name,
            offset,
            limit,
            groups: BTreeMap::new(),
            members: Vec::new(),
            missing_parts: cx.shard().cores,
        };
        self.group_queries.insert(self.last_query, query);
        Ok(())
    }

    pub(super) fn forget_group(&mut self, request: &Request<'_, Endpoint>, cx: &mut impl Cx) {
        let name = requests::group_name(request);
        let topic = broadcast_query::Topic::ForgottenGroup(name.clone());
        let number = self.begin_query(request.id, topic, cx.shard().cores);
        cx.send_to_all_cores(Message::ForgetGroup { number, name });
    }

    /// Sends this core's part of one group, or of all groups.
    pub(crate) fn on_query_groups(
        (from, number): (CoreId, u64),
        name: Option<&str>,
        members_max: u64,
        tasks: &Tasks,
        cx: &mut impl Cx,
    ) {
        let names = name.map_or_else(|| tasks.group_names().take(GROUPS_MAX).collect(), |name| vec![name]);
        let parts = names.into_iter().filter_map(|name| part(name, members_max as usize, tasks)).collect();
        cx.send_to_core(from, Message::GroupParts { number, parts });
    }

    /// Sends the numbers of this core's tasks by function name. The tasks of evicted functions are left out.
    pub(crate) fn on_query_names((from, number): (CoreId, u64), store: &Store, cx: &mut impl Cx) {
        let mut by_function: BTreeMap<Uuid, [u64; 8]> = BTreeMap::new();
        for (task, state) in store.tasks.iter() {
            by_function.entry(task.call.function).or_default()[state.name() as usize] += 1;
        }
        let mut by_name: BTreeMap<&str, [u64; 8]> = BTreeMap::new();
        for (id, counts) in by_function {
            let Some(function) = store.functions.get(id) else { continue };
            let sums = by_name.entry(&function.name).or_default();
            sums.iter_mut().zip(counts).for_each(|(sum, count)| *sum += count);
        }
        let part =
            |(name, counts): (&str, _)| GroupPart { name: name.to_owned(), counts, ..GroupPart::default() };
        let parts =
            by_name.into_iter().filter(|(name, _)| is_listed_name(name)).take(NAMES_MAX).map(part).collect();
        cx.send_to_core(from, Message::GroupParts { number, parts });
    }

    /// Records one core's answer, and responds to the client once all answers have arrived.
    pub(crate) fn on_group_parts(&mut self, number: u64, parts: &[ArchivedGroupPart], cx: &mut impl Cx) {
        let Some(mut query) = self.group_queries.remove(&number) else { return };
        parts.iter().for_each(|part| query.merge(part));
        query.missing_parts -= 1;
        if query.missing_parts > 0 {
            self.group_queries.insert(number, query);
            return;
        }
        let Response { status, body } = match (&query.name, query.groups.values().next()) {
            (None, _) if query.endpoint == Endpoint::Names => responses::names(query.groups.values()),
            (None, _) => responses::groups(query.groups.values().take(GROUPS_MAX)),
            (Some(name), None) => responses::unknown_group(&self.config.compatibility, name),
            (Some(_), Some(group)) => {
                // Each core's members are already sorted, and the stable sort merges such runs quickly.
                query.members.sort();
                responses::group(
                    group,
                    query.members.iter().skip(query.offset).take(query.limit).map(|(_, id)| *id),
                )
            }
        };
        self.respond_here(query.request, status, body, cx);
    }
}

impl GroupQuery {
    fn merge(&mut self, part: &ArchivedGroupPart) {
        let new = |name: &String| GroupSummary { name: name.clone(), ..GroupSummary::default() };
        let group = self.groups.entry(part.name.to_string()).or_insert_with_key(new);
        group.size = group.size.max(part.size.as_ref().map(|size| size.to_native()));
        group.chunksize = group.chunksize.max(part.chunksize.as_ref().map(|size| size.to_native()));
        for (state, count) in StateName::ALL.into_iter().zip(part.counts) {
            group.add(state, count.to_native());
        }
        self.members
            .extend(part.members.iter().map(|member| (member.0.to_native(), Uuid(member.1.to_native()))));
    }
}

/// Summarizes this core's members of a group. Returns `None` if there are none.
fn part(name: &str, members_max: usize, tasks: &Tasks) -> Option<GroupPart> {
    let (size, chunksize) = tasks.group_sizes(name)?;
    let mut part = GroupPart { name: name.to_owned(), size, chunksize, ..GroupPart::default() };
    for (task, state) in tasks.members(name) {
        let group = task.call.group()?;
        part.counts[state.name() as usize] += 1;
        if part.members.len() < members_max {
            part.members.push((group.index.unwrap_or(0), task.id.0));
        }
    }
    Some(part)
}
