// The overview: what is wrong, the jobs that have run longest, and each defined job with its recent runs.
/* global kit */
import { button, duration, job_name, keep_fresh, link, local_time, opening, page_links, query, selection, show } from "./view.js";

/** @import { DefinedJob, Outcome, Status } from "./types.d.ts" */

const PAGE_SIZE = 12;
const RECENT = 30;
/** The number of different heights of a bar. */
const STEPS = 8;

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
  const href = !job.now && last?.job ? `/jobs/${last.job}` : null;
  const took = last?.took_ms ?? null;
  const facts = [took !== null && `last took ${duration(took)}`, next_time(job), job.waits];
  return kit.element(
    "li",
    { "data-id": job.id },
    kit.element("b", {}, job.id),
    state ? kit.element("a", { href, class: `state ${state}` }, state) : kit.element("small", {}, "no runs"),
    bars(job.recent),
    kit.element("small", {}, facts.filter(Boolean).join(" · ")),
    button("Run now", `/api/v1/run/${encodeURIComponent(job.id)}`),
  );
}

/** Shows the commands in a sentence, which are between backticks, as code. */
function problem_item(/** @type {string} */ problem) {
  const parts = problem.split(/`([^`]*)`/).map((part, index) => (index % 2 ? kit.element("code", {}, part) : part));
  return kit.element("li", { "data-id": problem }, ...parts);
}

function running_jobs(/** @type {NonNullable<Status["running"]>} */ { count, longest }) {
  const links = longest.map((job) => {
    const time = kit.element("small", {}, ` ${duration(Date.now() - (job.started_at ?? 0))} on ${job.worker}`);
    return kit.element("span", { "data-id": job.id }, kit.element("a", { href: `/jobs/${job.id}` }, job_name(job)), time);
  });
  const more = count > links.length ? [link(`and ${kit.whole(count - links.length)} more`, { ...opening(""), state: "running" })] : [];
  return count ? [kit.element("b", {}, "Running:"), ...links, ...more] : ["No job is running."];
}

function render(/** @type {Status} */ { jobs, count, problems, running }) {
  const { defined, defined_offset = 0 } = selection();
  const end = Number(defined_offset) + jobs.length;
  const has_jobs = Boolean(defined || count);
  document.body.classList.toggle("has-jobs", has_jobs);
  show("problems", problems.map(problem_item));
  show("running", running ? running_jobs(running) : []);
  show("defined", jobs.map(row));
  const pager = [has_jobs && !jobs.length ? "No job matches." : "", ...page_links("defined_offset", end < count ? String(end) : null)];
  show("defined-pager", pager.filter(Boolean));
}

export function start_status() {
  const path = () => {
    const { defined, defined_offset } = selection();
    return `/api/v1/status${query({ limit: String(PAGE_SIZE), recent: String(RECENT), search: defined, offset: defined_offset })}`;
  };
  keep_fresh(path, render, "defined-pager");
}
