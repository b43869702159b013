//! Runs [surveys of the keys](crate::stats::key_survey) for the status page. A survey is a background scan that collects key statistics.

use super::Engine;
use crate::message::DhtContext;
use crate::stats::key_survey::{DURATION_MIN_MS, KeyReport, KeySurvey};
use crate::timer::Timer;
use core::time::Duration;
use dht_data::commands::request::{self, Request};
use dht_data::keyspace::Keyspace;
use dht_data::protocol::buffer::Buffer;
use machine::WallTime;

/// The pause between the steps of a scan, which keeps its share of the core at a few per cent.
const STEP_INTERVAL: Duration = Duration::from_millis(1);
/// The maximum age of a reported result. An older result is not reported, so that a page which is opened again does not show outdated
/// figures first.
const AGE_MAX_MS: u64 = 60_000;

#[derive(Debug, Default)]
pub(super) struct Surveys {
    running: Option<Box<KeySurvey>>,
    /// The last result, and the time at which its survey ended.
    last: Option<(KeyReport, WallTime)>,
}

impl Surveys {
    #[inline]
    pub(super) fn record(&mut self, request: &Request<'_>) {
        if let Some(survey) = &mut self.running {
            request.command.keys_of(request.words).for_each(|key| survey.record_use(request.database, key));
        }
    }

    /// Forgets the surveys after the stores have moved or the time has gone back.
    pub(super) fn abandon(&mut self) {
        *self = Self::default();
    }

    pub(super) fn record_all(&mut self, requests: &Buffer) {
        if self.running.is_some() {
            request::for_each(requests, |request| self.record(request));
        }
    }
}

impl Engine {
    /// Returns the result of the last survey, if it is recent, and begins a new survey unless a survey is already running.
    pub(crate) fn survey_keys(&mut self, cx: &mut impl DhtContext) -> Option<KeyReport> {
        if !self.cluster.arrangement().is_holder(self.shard.core) {
            return Some(KeyReport::default());
        }
        if self.surveys.running.is_none() && !self.stores.is_empty() {
            let random = Keyspace::new(&mut self.stores, &mut self.journal, self.now).random();
            self.surveys.running = Some(Box::new(KeySurvey::new(self.now, random)));
            cx.set_timer(Timer::Survey.id(), STEP_INTERVAL);
        }
        let last = self
            .surveys
            .last
            .as_ref()
            .filter(|(_, ended_at)| self.now.millis() - ended_at.millis() <= AGE_MAX_MS);
        last.map(|(report, _)| report.clone())
    }

    pub(crate) fn on_survey_timer(&mut self, cx: &mut impl DhtContext) {
        let Some(survey) = &mut self.surveys.running else { return };
        let is_scanned = !self.stores.is_empty() && survey.scan_some(&self.stores, self.now);
        match DURATION_MIN_MS.saturating_sub(survey.duration_ms(self.now)) {
            _ if !is_scanned => cx.set_timer(Timer::Survey.id(), STEP_INTERVAL),
            0 => {
                self.surveys.last =
                    self.surveys.running.take().map(|survey| (survey.finish(self.now), self.now))
            }
            left_ms => cx.set_timer(Timer::Survey.id(), Duration::from_millis(left_ms)),
        }
    }
}
