// The columns of the tables of tasks, groups, functions and workers.
/* global kit */
import { find, link_to, list_link, short_id, state_kind, state_name } from "./view.js";

/** @import { Counts, Group, Registration, TaskRow, Worker } from "./types.d.ts" */

/** Formats a Unix time. The date is omitted if it is today's. */
function time(/** @type {number} */ seconds) {
  const date = new Date(seconds * 1000);
  return date.toDateString() === new Date().toDateString() ? date.toLocaleTimeString() : date.toLocaleString();
}

/** Returns a task's error. The ID of its cause is shortened, so that more of the message fits into the row. */
function short_error(/** @type {TaskRow} */ { state, error = "", cause = "" }) {
  return state === "cancelled" ? "" : error.replace(cause, short_id(cause));
}

/** @type {KitColumn<TaskRow>[]} */
const TASKS = [
  { name: "Function", of: (row) => row.function || "unknown", href: (row) => link_to({ task: row.task_id }) },
  { name: "State", of: (row) => state_name(row.state), kind: (row) => state_kind(row.state) },
  { name: "Error", of: short_error, kind: () => "error" },
  { name: "Group", of: (row) => row.group ?? "" },
  { name: "Attempts", of: (row) => row.attempts, number: true },
  { name: "Accepted", of: (row) => row.accepted_at, show: time },
  { name: "Task", of: (row) => short_id(row.task_id), kind: () => "id" },
];

/** @type {(name: string, state: keyof Counts, filter?: string) => KitColumn<Group>} */
const count = (name, state, filter = state.toUpperCase()) => ({
  name,
  of: (row) => row.counts[state],
  show: kit.whole,
  number: true,
  kind: (row) => (row.counts[state] ? state_kind(state) : "quiet"),
  href: (row) => list_link({ group: row.name, state: filter }),
});

/** @type {KitColumn<Group>[]} */
const GROUPS = [
  { name: "Group", of: (row) => row.name, href: (row) => list_link({ group: row.name }) },
  { name: "Tasks", of: (row) => row.count, show: kit.whole, number: true },
  count("Failed", "failed", "ERROR"),
  count("Completed", "completed"),
  count("Running", "running"),
  count("Queued", "queued"),
  count("Cancelled", "cancelled"),
];

/** @type {KitColumn<Registration>[]} */
const FUNCTIONS = [
  { name: "Function", of: (row) => row.name, href: (row) => list_link({ function: row.name }) },
  { name: "Queue", of: (row) => row.queue ?? "–" },
  { name: "Environment variables", of: (row) => row.env?.join(", ") || "–" },
  { name: "Concurrency limit", of: (row) => row.concurrency ?? Infinity, show: kit.whole, number: true },
  { name: "Recent run time", of: (row) => row.ran_us ?? -Infinity, show: kit.micros, number: true },
  { name: "Size", of: (row) => row.bytes, show: kit.bytes, number: true },
  { name: "ID", of: (row) => row.function_id, kind: () => "id wrapped" },
];

/** @type {KitColumn<Worker>[]} */
const WORKERS = [
  { name: "Worker", of: (row) => short_id(row.worker_id), kind: () => "id" },
  { name: "Labels", of: (row) => row.labels?.join(", ") || "–" },
  { name: "Slots", of: (row) => row.slots, number: true },
  { name: "Tasks", of: (row) => row.tasks, number: true },
  { name: "Done", of: (row) => row.done, show: kit.whole, number: true },
  { name: "Failed", of: (row) => row.failed, show: kit.whole, number: true, kind: (row) => (row.failed ? "bad" : "") },
  { name: "Mode", of: (row) => row.mode },
  { name: "PID", of: (row) => row.pid, number: true },
  { name: "Python", of: (row) => row.python },
  { name: "dill", of: (row) => row.dill || "none" },
  { name: "Sandbox restrictions", of: (row) => row.jails.join(", ") || "none", kind: () => "wrapped" },
];

export const tasks = kit.table(find("list"), TASKS, (row) => row.task_id);
export const groups = kit.table(find("groups"), GROUPS, (row) => row.name);
export const functions = kit.table(find("functions"), FUNCTIONS, (row) => row.function_id);
export const workers = kit.table(find("workers"), WORKERS, (row) => row.worker_id);
