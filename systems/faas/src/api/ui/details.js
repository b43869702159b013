// The dialog for one task: its state, why it waits, its inputs, its traceback and its live output.
/* global kit */
import { Terminal } from "./terminal.js";
import { duration, find, is_app_function, link_to, list_link, selection, short_id, show_message, state_kind, state_name, time, workers_by_task } from "./view.js";

/** @import { Status, Worker } from "./types.d.ts" */
/** @typedef {{id: string, attempt: number, offset: number, shown: string, terminal: Terminal, worker?: Worker}} Watch */

const REFRESH_MS = 500;
const TASK_ID = /^[0-9a-f]{8}(-?[0-9a-f]{4}){3}-?[0-9a-f]{12}$/i;

const APP_OUTPUT = "A task of an application prints to the log of its worker. Only its progress, from update_state, appears here.";
const READ_ONLY = "A read-only token cannot see output, tracebacks, arguments or the messages of errors.";

const dialog = /** @type {HTMLDialogElement} */ (find("details"));
const elapsed = kit.element("span");

/**
 * The task that the dialog shows. A response for any earlier watch is ignored.
 * @type {Watch | null}
 */
let current = null;
/** Whether the service has refused to send output, which it does for a read-only token. */
let is_read_only = false;

const has_ended = (/** @type {Status} */ task) => !["QUEUED", "RUNNING"].includes(task.status);

const task_link = (/** @type {string} */ id) => kit.element("a", { class: "id", href: link_to({ task: id }) }, short_id(id));

/**
 * Returns one entry of the description list, or nothing if the value is empty.
 * @param {string} name
 * @param {string | Node[] | undefined} value
 */
function fact(name, value, kind = "") {
  return value?.length ? [kit.element("dt", {}, name), kit.element("dd", { class: kind }, ...[value].flat())] : [];
}

/**
 * @param {Status} task
 * @param {{error?: string, traceback?: string, arguments?: string}} failure
 * @param {Worker | undefined} worker
 */
function show_status(task, failure, worker) {
  const { group, cause, breakdown, starts_at } = task;
  kit.say("details-title", task.function || "Task");
  find("facts").replaceChildren(
    ...fact("State", state_name(task.state), state_kind(task.state)),
    ...fact("Worker", worker && `${short_id(worker.worker_id)} (PID ${worker.pid})`),
    ...fact("Running for", task.elapsed_s === undefined ? "" : [elapsed]),
    ...fact(task.last_error ? "Retries at" : "Starts at", starts_at === undefined ? "" : time(starts_at)),
    ...fact("Reason", task.missing, "warn"),
    ...fact("Waiting for", task.waiting_for?.map(task_link)),
    ...fact("Error", failure.error ?? task.error, state_kind(task.state)),
    ...fact("Last error", task.last_error, "bad"),
    ...fact("Arguments", failure.arguments, "id"),
    ...fact("Caused by", cause && [task_link(cause)]),
    ...fact("Inputs", task.inputs?.map(task_link)),
    ...fact("Group", group && [kit.element("a", { href: list_link({ group }) }, group)]),
    ...fact("Attempts", String(task.attempts)),
    ...fact("Queued for", breakdown.queued ? kit.micros(breakdown.queued) : ""),
    ...fact("Ran for", breakdown.run ? kit.micros(breakdown.run) : ""),
    ...fact("ID", task.task_id),
  );
  show_message("traceback", failure.traceback ?? "");
  show_message("output-note", is_read_only ? READ_ONLY : is_app_function(task.function_id) ? APP_OUTPUT : "");
  find("cancel").hidden = is_read_only || has_ended(task);
  find("retry").hidden = is_read_only || !["dead", "failed"].includes(task.state) || Boolean(cause);
}

/** Appends output, and scrolls to its end unless the reader has scrolled up. */
function append_output(/** @type {Terminal} */ terminal, /** @type {string} */ text) {
  const output = find("output");
  const is_at_end = output.scrollHeight - output.scrollTop - output.clientHeight < 8;
  terminal.write(text);
  if (is_at_end) output.scrollTop = output.scrollHeight;
}

/** Returns the worker of a running task. The list of workers is requested only until the worker of this attempt is known. */
async function find_worker(/** @type {Watch} */ watch, /** @type {Status} */ task) {
  if (task.state !== "running") return undefined;
  if (watch.worker && task.attempts === watch.attempt) return watch.worker;
  /** @type {{workers: Worker[]}} */
  const { workers } = await kit.ask("GET", "/workers");
  return workers_by_task(workers).get(task.task_id);
}

/** Requests the arguments before the result, because a task whose result was fetched is the first to be evicted. */
async function ask_failure(/** @type {string} */ id) {
  return { ...(await kit.ask("GET", `/arguments/${id}`)), ...(await kit.ask("GET", `/result/${id}`)) };
}

/** @returns {Promise<{output: string, offset: number, attempt: number}>} */
async function ask_output(/** @type {Watch} */ watch, /** @type {Status} */ task) {
  try {
    if (!is_read_only) return await kit.ask("GET", `/output/${watch.id}?offset=${watch.offset}&attempt=${watch.attempt}`);
  } catch (error) {
    if (/** @type {{status?: number}} */ (error).status !== 403) throw error;
    is_read_only = true;
  }
  return { output: "", offset: 0, attempt: task.attempts };
}

/** Updates the dialog once. Returns whether there is nothing more to watch. */
async function update(/** @type {Watch} */ watch) {
  /** @type {Status} */
  const task = await kit.ask("GET", `/status/${watch.id}`);
  const piece = await ask_output(watch, task);
  // The result of a completed task is not requested, because it may be large and would count as fetched.
  const failure = state_kind(task.state) === "bad" && !is_read_only ? await ask_failure(watch.id) : {};
  const worker = await find_worker(watch, task);
  if (watch !== current) return true;

  // Unchanged elements are kept, so that the focus and selected text survive.
  const shown = JSON.stringify([{ ...task, elapsed_s: 0 }, worker]);
  kit.say(elapsed, duration(task.elapsed_s ?? 0));
  if (shown !== watch.shown) {
    show_status(task, failure, worker);
    show_message("details-trouble", "");
  }
  if (piece.attempt !== watch.attempt) watch.terminal = new Terminal(find("output"));
  if (piece.output) append_output(watch.terminal, piece.output);
  Object.assign(watch, { shown, worker, attempt: piece.attempt, offset: piece.offset });
  return has_ended(task);
}

async function follow(/** @type {Watch} */ watch) {
  while (watch === current) {
    try {
      if (!document.hidden && (await update(watch))) return;
    } catch (error) {
      watch.shown = "";
      if (watch === current) show_message("details-trouble", error);
    }
    await new Promise((resolve) => setTimeout(resolve, REFRESH_MS));
  }
}

/** Opens the dialog for the selected task, or closes it if no task is selected. */
export function show_details() {
  const id = selection().get("task");
  const terminal = new Terminal(find("output"));
  current = id && TASK_ID.test(id) ? { id, attempt: 0, offset: 0, shown: "", terminal } : null;
  if (!id) return dialog.close();
  kit.say("details-title", "Task");
  find("facts").replaceChildren();
  for (const part of ["cancel", "retry", "traceback", "output-note"]) find(part).hidden = true;
  show_message("details-trouble", current ? "" : `"${id}" is not a task ID, which is a UUID.`);
  if (!dialog.open) dialog.showModal();
  if (current) follow(current);
}

/** @type {(method: string, path: string) => Promise<void>} */
const act = (method, path) => kit.ask(method, path).then(show_details, (error) => show_message("details-trouble", error));

find("cancel").addEventListener("click", () => act("DELETE", `/task/${current?.id}`));
find("retry").addEventListener("click", () => act("POST", `/task/${current?.id}/retry`));
find("close").addEventListener("click", () => dialog.close());
dialog.addEventListener("close", () => {
  if (!dialog.open && selection().has("task")) location.hash = link_to({ task: "" });
});
