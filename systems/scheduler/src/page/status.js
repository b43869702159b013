// The overview: what is wrong, and each defined job with its recent runs.
/* global kit */
import { button, keep_fresh, local_time, opening, page_links, query, selection, show } from "./view.js";

/** @import { DefinedJob, Outcome } from "./types.d.ts" */

const PAGE_SIZE = 12;
const RECENT = 30;
/** The number of different heights of a bar. */
const STEPS = 8;

function duration(/** @type {number} */ ms) {
  if (ms < 60000) return `${(ms / 1000).toFixed(1)} s`;
  const minutes = Math.round(ms / 60000);
  return minutes < 60 ? `${minutes} min` : `${Math.floor(minutes / 60)} h ${minutes % 60} min`;
}

/** Draws one bar for each run, oldest first. Its colour is the result, and its height the duration. */
function bars(/** @type {Outcome[]} */ recent) {
  const longest = Math.max(1, ...recent.map(({ took_ms }) => took_ms ?? 0));
  const bar = (/** @type {Outcome} */ { run, state, why, at_ms, took_ms, attempts }) => {
    const facts = [local_time(at_ms), state, took_ms !== null && duration(took_ms), attempts > 1 && `${attempts} attempts`, why];
    const label = facts.filter(Boolean).join(" · ");
    const step = took_ms === null ? STEPS : Math.max(1, Math.round((STEPS * took_ms) / longest));
    const href = query({ ...selection(), ...opening(run ?? "") });
    return kit.element("a", { href, class: `${state} step-${step}`, title: label, "aria-label": label });
  };
  return kit.element("span", { class: "bars" }, ...recent.map(bar).reverse());
}

function next_time(/** @type {DefinedJob} */ { cron, paused, next_ms }) {
  if (paused) return "paused";
  return next_ms ? `next ${local_time(next_ms)}` : (cron ?? "no schedule");
}

function row(/** @type {DefinedJob} */ job) {
  const last = job.recent.at(0);
  const state = job.now ?? last?.state;
  const took = last?.took_ms ?? null;
  const facts = [took !== null && `last took ${duration(took)}`, next_time(job), job.waits];
  return kit.element(
    "li",
    {},
    kit.element("b", {}, job.id),
    state ? kit.element("span", { class: `state ${state}` }, state) : kit.element("small", {}, "no runs"),
    bars(job.recent),
    kit.element("small", {}, facts.filter(Boolean).join(" · ")),
    button("Run now", `/api/v1/run/${encodeURIComponent(job.id)}`),
  );
}

function render(/** @type {{ jobs: DefinedJob[], count: number, problems: string[] }} */ { jobs, count, problems }) {
  const { defined, defined_offset = 0 } = selection();
  const end = Number(defined_offset) + jobs.length;
  const empty = defined || count ? "No job matches." : "Add jobs with: scheduler apply FILE";
  document.body.classList.toggle("has-jobs", Boolean(defined || count));
  show("problems", problems.map((problem) => kit.element("li", {}, problem)));
  show("defined", jobs.map(row));
  show("defined-pager", [jobs.length ? "" : empty, ...page_links("defined_offset", end < count ? String(end) : null)]);
}

export function start_status() {
  const path = () => {
    const { defined, defined_offset } = selection();
    return `/api/v1/status${query({ limit: String(PAGE_SIZE), recent: String(RECENT), search: defined, offset: defined_offset })}`;
  };
  keep_fresh(path, render, "defined-pager");
}
