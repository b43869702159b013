// Navigation, requests and formatting that all parts of the page share.
/* global kit */

const REFRESH_MS = 1500;
/** How long an error stays on the screen. */
const PROBLEM_MS = 15000;

const TIME_FORMAT = new Intl.DateTimeFormat([], { dateStyle: "short", timeStyle: "medium" });

export const find = (/** @type {string} */ id) => /** @type {HTMLElement} */ (document.getElementById(id));

/** @type {(selector: string) => HTMLElement[]} */
export const find_all = (selector) => Array.from(document.querySelectorAll(selector));

export const local_time = (/** @type {number} */ at_ms) => TIME_FORMAT.format(at_ms);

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

/** Returns a button that sends a POST request. client.js handles its clicks. */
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

/**
 * Replaces an element's children, unless they are unchanged. A refresh therefore does not take the focus away.
 * @param {string} id
 * @param {(Node | string)[]} children
 */
export function show(id, children) {
  const fresh = kit.element("div", {}, ...children);
  if (fresh.innerHTML !== find(id).innerHTML) find(id).replaceChildren(...fresh.childNodes);
}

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
