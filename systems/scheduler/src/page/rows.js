// Inserts the tables of jobs and nodes, whose rows the server has rendered and escaped.
/* global kit */
import { patch } from "./patch.js";
import { duration, find, local_time } from "./view.js";

/** @import { JobRows, Update } from "./types.d.ts" */

/** Updates a table from the HTML of its rows. */
export function show_rows(/** @type {string} */ id, /** @type {string} */ html) {
  const fresh = kit.element("tbody");
  fresh.innerHTML = html;
  show_times(fresh);
  patch(find(id), fresh);
}

/** Shows times in the browser's zone, and how long each program has been running. */
function show_times(/** @type {HTMLElement} */ rows) {
  for (const each of rows.querySelectorAll("time")) kit.say(each, local_time(Date.parse(each.dateTime)));
  for (const each of rows.querySelectorAll("[data-since]")) {
    kit.say(each, `running for ${duration(Date.now() - Number(each.getAttribute("data-since")))}`);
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
  kit.poll(async () => void (kit.is_stale() || show_times(find("jobs"))), () => 1000);
}
