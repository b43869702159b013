// Formatting, tables and navigation for the admin page. Values become text, never markup.
/// <reference path="types.d.ts" />
/* global kit */

/** @typedef {{text: string | number, kind?: string, href?: string}} Cell */

export const find = (/** @type {string} */ id) => /** @type {HTMLElement} */ (document.getElementById(id));

export const input = (/** @type {string} */ id) => /** @type {HTMLInputElement} */ (find(id));

/** Formats a quantile, which is 0 while there are no requests. */
export const latency = (/** @type {number} */ micros) => (micros > 0 ? kit.micros(micros) : "–");

export const date = (/** @type {number | null} */ seconds) =>
  seconds ? new Date(seconds * 1000).toLocaleString(undefined, { dateStyle: "medium", timeStyle: "short" }) : "–";

/**
 * Shows the text `pending` until a change has ended, and then its result or its error.
 * @param {string} id
 * @param {string} pending
 * @param {Promise<string>} change
 */
export async function show_outcome(id, pending, change) {
  find(id).replaceChildren(pending);
  find(id).replaceChildren(await change.catch((error) => kit.element("span", { class: "bad" }, error.message)));
}

/** Returns the selection. It is kept in the URL's fragment, so that bookmarks and the Back button work. */
export const selection = () => new URLSearchParams(location.hash.slice(1));

/**
 * Returns a link that changes one part of the selection.
 * @param {"app" | "tab"} name
 * @param {string} value
 */
export function link_to(name, value) {
  const next = selection();
  next.set(name, value);
  return `#${next}`;
}

export function show_tab() {
  const selected = selection().get("tab") === "balancing" ? "balancing" : "overview";
  for (const tab of ["overview", "balancing"]) {
    find(tab).hidden = tab !== selected;
    find(`${tab}-tab`).setAttribute("href", link_to("tab", tab));
    find(`${tab}-tab`).setAttribute("aria-current", String(tab === selected));
  }
}

/**
 * Fills a table's body. Elements are reused, so that the focus and selected text survive a refresh.
 * @param {string} id
 * @param {Cell[][]} rows
 */
export function fill_table(id, rows) {
  const body = /** @type {HTMLTableSectionElement} */ (find(id));
  rows.forEach((cells, index) => {
    const row = body.rows[index] ?? body.insertRow();
    cells.forEach(({ text, kind = "", href }, column) => {
      const cell = row.cells[column] ?? row.insertCell();
      cell.className = kind;
      const place = href ? (cell.firstElementChild ?? cell.appendChild(kit.element("a"))) : cell;
      if (href) place.setAttribute("href", href);
      kit.say(place, text);
    });
  });
  while (body.rows.length > rows.length) body.deleteRow(-1);
}

/**
 * Connects the table `ID-rows` to its filter and its paging buttons. Returns the function that replaces the rows.
 * @param {string} id
 * @returns {(rows: Cell[][]) => void}
 */
export function paged_table(id) {
  const PAGE_ROWS = 10;
  /** @type {Cell[][]} */
  let all = [];
  let page = 0;
  const filter = input(`${id}-filter`);

  function show(/** @type {number} */ wanted_page) {
    const text = filter.value.trim().toLowerCase();
    const rows = all.filter((cells) => cells.some((cell) => String(cell.text).toLowerCase().includes(text)));
    page = Math.max(0, Math.min(wanted_page, Math.ceil(rows.length / PAGE_ROWS) - 1));
    const first = page * PAGE_ROWS;
    const end = Math.min(first + PAGE_ROWS, rows.length);
    fill_table(`${id}-rows`, rows.slice(first, end));
    kit.say(`${id}-count`, rows.length > 0 ? `${first + 1}–${end} of ${kit.whole(rows.length)}` : "No matches");
    find(`${id}-previous`).toggleAttribute("disabled", first === 0);
    find(`${id}-next`).toggleAttribute("disabled", end === rows.length);
    find(`${id}-paging`).hidden = all.length <= PAGE_ROWS && text === "";
  }

  filter.addEventListener("input", () => show(0));
  find(`${id}-previous`).addEventListener("click", () => show(page - 1));
  find(`${id}-next`).addEventListener("click", () => show(page + 1));
  return (rows) => {
    all = rows;
    show(page);
  };
}
