// The list of schedules. The server filters and pages it, so the page loads only the rows that it shows.
/* global kit */
import { button, keep_fresh, link, opening, page_links, query, selection, show } from "./view.js";

/** @import { Schedule } from "./types.d.ts" */

const PAGE_SIZE = 6;

/** The next time names the browser's zone, which may differ from the schedule's. */
const NEXT_FORMAT = new Intl.DateTimeFormat([], { dateStyle: "short", timeStyle: "long" });

function next_time(/** @type {Schedule} */ { paused, next_ms }) {
  if (paused) return kit.element("b", { class: "warn" }, "paused");
  return next_ms ? `next ${NEXT_FORMAT.format(next_ms)}` : "no upcoming run";
}

function last_outcome(/** @type {Schedule} */ { last_run, last_state }) {
  if (last_run && last_state) return link(last_state, opening(last_run), `state ${last_state}`);
  return kit.element("small", {}, "no runs");
}

function row(/** @type {Schedule} */ schedule) {
  const { id, cron, timezone, paused, counts } = schedule;
  const path = `/api/v1/schedules/${encodeURIComponent(id)}`;
  const toggle = paused ? button("Resume", `${path}/resume`) : button("Pause", `${path}/pause`);
  const facts = [cron, timezone, counts.missed && `${counts.missed} missed`, counts.skipped && `${counts.skipped} skipped`];
  return kit.element(
    "li",
    { "data-id": id },
    kit.element("b", {}, id),
    last_outcome(schedule),
    kit.element("small", {}, facts.filter(Boolean).join(" · "), kit.element("br"), next_time(schedule)),
    kit.element("span", {}, toggle, " ", button("Run now", `${path}/run`)),
  );
}

function render(/** @type {{ schedules: Schedule[], count: number }} */ { schedules, count }) {
  const { search, only, offset = 0 } = selection();
  const end = Number(offset) + schedules.length;
  const range = `${kit.whole(Number(offset) + 1)} to ${kit.whole(end)} of ${kit.whole(count)}`;
  const empty = search || only || count ? "No schedule matches." : "Add schedules with: scheduler apply FILE";
  show("schedules", schedules.map(row));
  show("schedules-pager", [schedules.length ? range : empty, ...page_links("offset", end < count ? String(end) : null)]);
}

export function start_schedules() {
  // The order is by name, because rows that are sorted by time would move while the user aims at a button.
  const path = () => {
    const { search, only, offset } = selection();
    return `/api/v1/schedules${query({ limit: String(PAGE_SIZE), order: "name", search, state: only, offset })}`;
  };
  keep_fresh(path, render, "schedules-pager");
}
