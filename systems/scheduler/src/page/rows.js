// Inserts the tables of jobs and nodes, whose rows the server has rendered and escaped.
/* global kit */
import { find, find_all, local_time } from "./view.js";

/** @import { JobRows, Update } from "./types.d.ts" */

/** The HTML that each table shows. */
const shown = new Map();

/**
 * Replaces the rows of a table if they have changed. Histories that the user has opened stay open.
 * @param {string} id
 * @param {string} html
 */
export function show_rows(id, html) {
  if (shown.get(id) === html) return;
  shown.set(id, html);
  const open = new Set(find_all(`#${id} details[open]`).map((each) => each.id));
  find(id).innerHTML = html;
  for (const each of find(id).querySelectorAll("details")) each.open = open.has(each.id);
  show_times();
}

/** Shows times in the browser's zone, and how long each program has been running. */
function show_times() {
  for (const each of find("jobs").querySelectorAll("time")) kit.say(each, local_time(Date.parse(each.dateTime)));
  for (const each of find_all("#jobs [data-since]")) {
    const seconds = Math.max(0, Math.round((Date.now() - Number(each.dataset.since)) / 1000));
    const minutes = Math.floor(seconds / 60);
    kit.say(each, `running for ${minutes < 60 ? `${seconds} s` : `${Math.floor(minutes / 60)} h ${minutes % 60} min`}`);
  }
}

/** Follows the server's updates, and passes the newest jobs to `on_jobs` whenever they change. */
export function follow_updates(/** @type {(rows: JobRows) => void} */ on_jobs) {
  function on_update(/** @type {Update} */ update) {
    if (update.jobs !== undefined) on_jobs({ jobs: update.jobs, next: update.next ?? null });
    show_rows("nodes", update.nodes);
    kit.say("summary", update.summary);
    kit.say("limits", update.limits);
  }
  kit.live("/news", on_update, { probe: "/api/v1/nodes" });
  show_times();
  setInterval(() => kit.is_stale() || show_times(), 1000);
}
