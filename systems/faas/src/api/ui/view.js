// Navigation and formatting that all parts of the page share.
/* global kit */

/** @import { Worker } from "./types.d.ts" */

/** @type {Record<string, string>} */
const STATE_NAMES = { dead: "out of attempts", waiting: "waiting for inputs" };
/** @type {Record<string, string>} */
const STATE_KINDS = { running: "active", completed: "good", failed: "bad", dead: "bad", cancelled: "quiet" };

export const state_name = (/** @type {string} */ state) => STATE_NAMES[state] ?? state;

export const state_kind = (/** @type {string} */ state) => STATE_KINDS[state] ?? "";

export const short_id = (/** @type {string} */ id) => id.slice(0, 8);

/** Formats a Unix time. The date is omitted if it is today's. */
export function time(/** @type {number} */ seconds) {
  const date = new Date(seconds * 1000);
  return date.toDateString() === new Date().toDateString() ? date.toLocaleTimeString() : date.toLocaleString();
}

/** Formats a duration, such as "7 s", "2 min 7 s" or "3 h 2 min". */
export function duration(/** @type {number} */ seconds) {
  const [hours, minutes, rest] = [seconds / 3600, (seconds / 60) % 60, seconds % 60].map(Math.floor);
  if (hours) return `${hours} h ${minutes} min`;
  return minutes ? `${minutes} min ${rest} s` : `${rest} s`;
}

/** Whether a function belongs to an application. The ID of such a function is a UUID of version 8. */
export const is_app_function = (/** @type {string} */ id) => id[14] === "8";

/** A name that is not a word is a JSON string after an extra space. See apps.rs. */
const APP_LABEL = /^app ( "(?:[^"\\]|\\.)*"|[^ ]+) (?: "(?:[^"\\]|\\.)*"|[^ ]+)(?: ([^ ]+))?$/s;

/** Joins distinct labels. An application has a label for each task, which is shortened to the application and the queue. */
export function label_list(/** @type {string[]} */ labels) {
  const short = labels.map((label) => label.replace(APP_LABEL, (_, app, queue) => `app ${app.trim()}${queue ? `: ${queue}` : ""}`));
  return [...new Set(short)].join(", ") || "–";
}

/** Maps the IDs of running tasks to their workers. */
export const workers_by_task = (/** @type {Worker[]} */ workers) =>
  new Map(workers.flatMap((worker) => worker.task_ids.map((id) => [id, worker])));

export const find = (/** @type {string} */ id) => /** @type {HTMLElement} */ (document.getElementById(id));

/** Returns the filters and the open task. They are kept in the URL's fragment, so that links and the Back button work. */
export const selection = () => new URLSearchParams(location.hash.slice(1));

/**
 * Returns a link that changes parts of the selection. An empty value removes its part.
 * @param {Record<string, string>} changes
 */
export function link_to(changes) {
  const parts = Object.entries({ ...Object.fromEntries(selection()), ...changes });
  return list_link(Object.fromEntries(parts.filter(([, value]) => value)));
}

/** Returns a link that replaces the whole selection. */
export const list_link = (/** @type {Record<string, string>} */ parts) => `#${new URLSearchParams(parts)}`;

/**
 * Shows a text or an error's message in an element, and hides the element if the text is empty.
 * @param {string} id
 * @param {unknown} message
 */
export function show_message(id, message) {
  find(id).hidden = !message;
  kit.say(id, message instanceof Error ? message.message : String(message));
}
