// Navigation, requests and formatting that all parts of the page share.
/* global kit */
import { patch } from "./patch.js";

const REFRESH_MS = 1500;
/** How long an error stays on the screen. */
const PROBLEM_MS = 15000;

const TIME_FORMAT = new Intl.DateTimeFormat([], { dateStyle: "short", timeStyle: "medium" });

export const find = (/** @type {string} */ id) => /** @type {HTMLElement} */ (document.getElementById(id));

/** @type {(selector: string) => HTMLElement[]} */
export const find_all = (selector) => Array.from(document.querySelectorAll(selector));

export const local_time = (/** @type {number} */ at_ms) => TIME_FORMAT.format(at_ms);

export function duration(/** @type {number} */ ms) {
  const seconds = Math.floor(Math.max(0, ms) / 1000);
  const minutes = Math.floor(seconds / 60);
  if (seconds < 60) return `${seconds < 10 ? (Math.max(0, ms) / 1000).toFixed(1) : seconds} s`;
  const text = minutes < 60 ? `${minutes} min ${seconds % 60} s` : `${Math.floor(minutes / 60)} h ${minutes % 60} min`;
  return text.replace(/ 0 \w+$/, "");
}

/** @type {(job: { id: string, name: string | null, index: number | null }) => string} */
export const job_name = ({ id, name, index }) => (name ? `${name}${index === null ? "" : `[${index}]`}` : id);

export const state_label = (/** @type {string} */ state) =>
  kit.element("span", { class: `state ${state}` }, state === "accepted" ? "waiting" : state);

/** Returns the filters and the open run. They are kept in the URL, so that links and the Back button work. */
export const selection = () => Object.fromEntries(new URLSearchParams(location.search));

/** Returns a query string without the empty parts. */
export const query = (/** @type {Record<string, string>} */ parts) =>
  `?${new URLSearchParams(Object.entries(parts).filter(([, value]) => value))}`;

/** Returns the API's pattern for names that contain a text. */
export const containing = (/** @type {string} */ text) => text && `*${text.trim()}*`;

/** @type {(label: string, changes: Record<string, string>, kind?: string) => HTMLElement} */
export const link = (label, changes, kind) =>
  kit.element("a", { href: query({ ...selection(), ...changes }), class: kind }, label);

/** Returns the changes that open a run with all its jobs. An empty ID closes the run. */
export const opening = (/** @type {string} */ run) => ({ run, array: "", name: "", state: "", cursor: "" });

/** Returns a button that sends a POST request. `handle_buttons` handles its clicks. */
export const button = (/** @type {string} */ label, /** @type {string} */ path) =>
  kit.element("button", { "data-post": path }, label);

/**
 * Returns the links between the pages of a list.
 * @param {string} part the part of the selection that holds the list's cursor
 * @param {string | null} next
 */
export const page_links = (part, next) => [
  ...(selection()[part] ? [link("First page", { [part]: "" })] : []),
  ...(next ? [link("Next page", { [part]: next }, "next")] : []),
];

/** Gives an element these children. @type {(id: string, children: (Node | string)[]) => void} */
export const show = (id, children) => patch(find(id), kit.element("div", {}, ...children));

export const message_of = (/** @type {unknown} */ error) => (error instanceof Error ? error.message : String(error));

let hiding = 0;

export function show_problem(/** @type {unknown} */ problem) {
  kit.say("problem", message_of(problem));
  clearTimeout(hiding);
  hiding = setTimeout(() => kit.say("problem", ""), PROBLEM_MS);
}

/**
 * Sends a request and returns its JSON. Throws the server's message if the request is refused.
 * @param {string} path
 * @param {RequestInit} [options]
 */
export const request = (path, options) => kit.request(path, { redirect: "manual", ...options });

/** Asks the form's question, if it has one. */
export const is_confirmed = (/** @type {HTMLFormElement | null} */ form) => !form?.dataset.confirm || confirm(form.dataset.confirm);

/** Sends the request of each button that the user presses, and passes its reply to `on_reply`. */
export function handle_buttons(/** @type {(reply: { run?: string }) => void} */ on_reply) {
  document.addEventListener("click", async (event) => {
    const { target } = event;
    if (!(target instanceof HTMLButtonElement && target.matches("[data-post], td button"))) return;
    event.preventDefault();
    // The second click of a double click must not start a second run.
    if (event.detail > 1 || !is_confirmed(target.form)) return;
    target.disabled = true;
    try {
      on_reply(await request(target.dataset.post ?? target.form?.getAttribute("action") ?? "", { method: "POST" }));
      show_problem("");
    } catch (error) {
      show_problem(error);
    }
    target.disabled = false;
  });
}

/** Makes every part of the page load its data now. */
export const refresh = () => dispatchEvent(new Event("refresh"));

/**
 * Keeps a part of the page up to date while the page is visible. A reply is dropped if a newer request has been sent.
 * @template Reply
 * @param {() => string} path returns the path to load, or an empty text if the part needs no data
 * @param {(reply: Reply) => void} render
 * @param {string} error_id the element that shows why the selection is invalid
 */
export function keep_fresh(path, render, error_id) {
  async function update(/** @type {() => boolean} */ is_newest) {
    if (!path()) return;
    const [outcome] = await Promise.allSettled([request(path())]);
    if (!is_newest()) return;
    if (outcome.status === "fulfilled") return render(outcome.value);
    if (![400, 404].includes(outcome.reason.status)) throw outcome.reason;
    show(error_id, [kit.element("span", { class: "bad" }, message_of(outcome.reason))]);
  }
  addEventListener("refresh", kit.poll(update, () => REFRESH_MS));
}
