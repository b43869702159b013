// The page kit's one script: live values, tables, bars and lines for every page of every system. No build step, no
// library, nothing from the network but the page's own events. Text goes into pages as text, never as markup.
"use strict";

const kit = (() => {
  /** Colours in which things are told apart, by name in the stylesheet. */
  const COLOURS = ["--one", "--two", "--three", "--four", "--five", "--six"];

  const colour = (index) => `var(${COLOURS[index % COLOURS.length]})`;

  /** An element with attributes and children; a string child is text. */
  function element(name, attributes = {}, ...children) {
    const made = name.startsWith("svg:")
      ? document.createElementNS("http://www.w3.org/2000/svg", name.slice(4))
      : document.createElement(name);
    for (const [key, value] of Object.entries(attributes)) {
      if (key.startsWith("on")) made.addEventListener(key.slice(2), value);
      else if (value !== undefined && value !== null) made.setAttribute(key, value);
    }
    made.append(...children);
    return made;
  }

  /** Sets text only where it changed, so that a selection stays. */
  function say(place, text) {
    const found = typeof place === "string" ? document.getElementById(place) : place;
    if (found && found.textContent !== String(text)) found.textContent = text;
  }

  // ---- numbers as people read them

  function scaled(value, step, units) {
    if (!Number.isFinite(value)) return "–";
    let unit = 0;
    let rest = Math.abs(value);
    while (rest >= step && unit < units.length - 1) {
      rest /= step;
      unit += 1;
    }
    const digits = unit === 0 && Number.isInteger(value) ? 0 : rest < 10 ? 2 : rest < 100 ? 1 : 0;
    return `${value < 0 ? "-" : ""}${rest.toFixed(digits)}${units[unit]}`;
  }

  /** 1234567 → 1.23M */
  const number = (value) => scaled(value, 1000, ["", "k", "M", "G", "T"]);
  /** 1536 → 1.50 KiB */
  const bytes = (value) => scaled(value, 1024, [" B", " KiB", " MiB", " GiB", " TiB"]);
  /** Microseconds: 1500 → 1.50 ms */
  const micros = (value) => scaled(value, 1000, [" µs", " ms", " s"]);
  /** 0.123 → 12.3 % */
  const share = (value) => (Number.isFinite(value) ? `${(value * 100).toFixed(1)} %` : "–");
  /** 12345 → 12,345 */
  const whole = (value) => (Number.isFinite(value) ? Math.round(value).toLocaleString("en") : "–");

  /** How fast counters grow. `rate(name, value, at)`: a second's growth since it was last told; 0 at first. */
  function rates() {
    const before = new Map();
    return (name, value, at_ms) => {
      const last = before.get(name);
      before.set(name, { value, at_ms });
      if (!last || at_ms <= last.at_ms || value < last.value) return 0;
      return ((value - last.value) * 1000) / (at_ms - last.at_ms);
    };
  }

  // ---- requests

  /** A read is abandoned after this time, and a silent stream is opened again. It leaves room for a slow link. */
  const TIMEOUT_MS = 30000;
  const NOT_RESPONDING = "The server is not responding.";

  /** Aborts the changes in progress. A deploy may take minutes, so a change is abandoned only when a read times out. */
  let changes = new AbortController();

  function parse(text) {
    try {
      return JSON.parse(text);
    } catch {
      return text;
    }
  }

  /**
   * Sends a request with the options of `fetch`, and returns the response's JSON, or else its text. If the server refuses
   * the request, the error has the server's message and the `status`.
   */
  async function request(address, options = {}) {
    const is_read = (options.method ?? "GET") === "GET";
    const signal = is_read ? AbortSignal.timeout(TIMEOUT_MS) : changes.signal;
    let response, body;
    try {
      // A relative URL would inherit credentials from the page's URL, which `fetch` refuses.
      response = await fetch(new URL(address, location.origin), { cache: "no-store", ...options, signal });
      body = parse(await response.text());
    } catch {
      if (is_read && signal.aborted) {
        changes.abort();
        changes = new AbortController();
      }
      throw new Error(is_read ? NOT_RESPONDING : `${NOT_RESPONDING} Check whether it has made the change before you try again.`);
    }
    const { status, headers } = response;
    if (status < 400) return body;
    const reason = headers.get("Content-Type")?.startsWith("text/plain") ? body : (body?.message ?? body?.detail ?? body?.error);
    const message = String(reason || `The server responded with status ${status}.`).replace(/^<Error> /, "").trim();
    throw Object.assign(new Error(message), { status });
  }

  /** Like `request`, with an optional JSON body. */
  function ask(method, address, body) {
    if (body === undefined) return request(address, { method });
    return request(address, { method, headers: { "Content-Type": "application/json" }, body: JSON.stringify(body) });
  }

  // ---- live values

  /** The page marks its values as old if an update is this late. It still waits for the update, up to TIMEOUT_MS. */
  const LATE_MS = 5000;
  /** The interval between two attempts to connect, and the default interval between two polls. */
  const INTERVAL_MS = 2000;

  /** The streams and polls that update the page. The page is live only while all of them work. */
  const feeds = [];
  const warning = element("p", { class: "stale-warning", role: "alert" });
  let updated_at = new Date();
  let is_paused = false;

  const is_watched = () => !is_paused && !document.hidden;
  const is_stale = () => feeds.some((feed) => feed.problem);

  function current_state(problem) {
    if (!is_watched()) return ["paused", "paused"];
    if (problem) return ["lost", problem === NOT_RESPONDING ? "no connection" : "refused"];
    return feeds.every((feed) => feed.is_current) ? ["live", "live"] : ["connecting", "connecting"];
  }

  function show_state() {
    // A reason from the server is more useful than the lack of a response.
    const problems = feeds.map((feed) => feed.problem).filter(Boolean);
    const problem = problems.find((text) => text !== NOT_RESPONDING) ?? problems[0];
    const [name, text] = current_state(problem);
    for (const place of document.querySelectorAll("[data-kit=state]")) {
      place.dataset.state = name;
      say(place, text);
    }
    document.body.classList.toggle("stale", Boolean(problem));
    if (!problem) return warning.remove();
    const time = updated_at.toLocaleString(undefined, { dateStyle: "medium", timeStyle: "medium" });
    say(warning, `The values on this page are old. Their last update was on ${time}. ${problem[0].toUpperCase()}${problem.slice(1)}`);
    if (!warning.isConnected) document.querySelector("header.bar")?.append(warning);
  }

  /** Registers a stream or a poll. It is stopped while the page is hidden or paused, so that it costs the server nothing. */
  function add_feed(start, stop) {
    if (feeds.length === 0) watch_page();
    let late = 0;
    function report(is_current, problem) {
      clearTimeout(late);
      late = 0;
      Object.assign(feed, { is_current, problem });
      if (is_current && !is_stale()) updated_at = new Date();
      show_state();
    }
    const feed = {
      is_current: false,
      problem: "",
      expect: () => (late ||= setTimeout(feed.fail, LATE_MS)),
      succeed: () => report(true, ""),
      fail: (problem = NOT_RESPONDING) => report(false, problem),
      restart() {
        stop();
        report(false, feed.problem);
        if (is_watched()) start();
      },
    };
    feeds.push(feed);
    return feed;
  }

  function watch_page() {
    const restart = () => feeds.forEach((feed) => feed.restart());
    const buttons = document.querySelectorAll("[data-kit=pause]");
    function toggle() {
      is_paused = !is_paused;
      for (const button of buttons) {
        say(button, is_paused ? "Resume" : "Pause");
        button.setAttribute("aria-pressed", String(is_paused));
      }
      restart();
    }
    document.addEventListener("visibilitychange", restart);
    for (const button of buttons) button.addEventListener("click", toggle);
    keys.set("p", toggle);
  }

  /** Returns the message of an error, and logs the error if it is a fault of the page's script. */
  function problem_of(error) {
    if (error.constructor !== Error) reportError(error);
    return error.message;
  }

  /**
   * Calls `update` again and again, and marks the page's values as old while it fails or is late. Returns a function that
   * calls it at once. Calls can therefore overlap, and `update` should drop its result unless `is_newest()` is true.
   */
  function poll(update, interval_ms = () => INTERVAL_MS) {
    let timer = setTimeout(() => feed.restart());
    let newest = 0;
    const feed = add_feed(refresh, () => clearTimeout(timer));
    async function refresh() {
      clearTimeout(timer);
      const number = ++newest;
      const is_newest = () => number === newest;
      feed.expect();
      const problem = await update(is_newest).then(() => "", problem_of);
      if (!is_newest()) return;
      if (problem) feed.fail(problem);
      else feed.succeed();
      if (is_watched()) timer = setTimeout(refresh, interval_ms());
    }
    return refresh;
  }

  /**
   * Passes the JSON of each server-sent event to `on_event`, and reconnects if the stream or `on_event` fails. The page's
   * values are marked as old when the events stop. A stream that has events only when something changes therefore needs a
   * `probe`, which is an address that is polled to see whether the server still responds.
   */
  function live(address, on_event, { probe } = {}) {
    let source = null;
    let timer = 0;
    const feed = add_feed(connect, close);
    function close() {
      clearTimeout(timer);
      source?.close();
    }
    function expect_event() {
      feed.expect();
      timer = setTimeout(connect, TIMEOUT_MS);
    }
    function on_progress() {
      clearTimeout(timer);
      feed.succeed();
      if (!probe) expect_event();
    }
    function on_failure(problem) {
      close();
      feed.fail(problem);
      if (is_watched()) timer = setTimeout(connect, INTERVAL_MS);
    }
    function connect() {
      close();
      expect_event();
      source = new EventSource(address);
      source.onopen = probe ? on_progress : null;
      source.onerror = () => on_failure();
      source.onmessage = async (event) => {
        on_progress();
        try {
          await on_event(JSON.parse(event.data));
        } catch (error) {
          on_failure(problem_of(error));
        }
      };
    }
    if (probe) {
      poll(async () => {
        await request(probe).catch((error) => {
          // If the server's machine has restarted, the stream is dead, although the browser has seen no error.
          if (!error.status && source?.readyState === EventSource.OPEN) on_failure();
          throw error;
        });
      });
    }
    window.addEventListener("pagehide", close);
    feed.restart();
  }

  // ---- tables

  /**
   * A table that is told its rows again and again and changes only what changed. A column is
   * `{ name, of: (row) => value, show: (value) => text, number: bool }`; rows are told apart by `key(row)`. A click on
   * a heading, or Enter there, sorts by it. A column may also have `kind(row)`, which returns the cell's class, and
   * `href(row)`, which makes the cell a link.
   */
  function table(place, columns, key) {
    const body = element("tbody");
    const rows = new Map();
    let sort = { column: -1, descending: true };
    let known = [];
    const heads = columns.map((column, index) => {
      const button = element("button", { type: "button", onclick: () => by(index) }, column.name);
      return element("th", { scope: "col", class: column.number ? "number" : null }, button);
    });
    place.replaceChildren(element("table", {}, element("thead", {}, element("tr", {}, ...heads)), body));
    function by(index) {
      sort = { column: index, descending: sort.column === index ? !sort.descending : Boolean(columns[index].number) };
      heads.forEach((head, at) => {
        if (at === index) head.setAttribute("aria-sort", sort.descending ? "descending" : "ascending");
        else head.removeAttribute("aria-sort");
      });
      tell(known);
    }
    function ordered(all) {
      if (sort.column < 0) return all;
      const of = columns[sort.column].of;
      const sign = sort.descending ? -1 : 1;
      const compare = (one, other) => (one < other ? -1 : one > other ? 1 : 0);
      return [...all].sort((one, other) => sign * compare(of(one), of(other)));
    }
    function tell(all) {
      known = all;
      const seen = new Set();
      let before = null;
      for (const row of ordered(all)) {
        const name = String(key(row));
        seen.add(name);
        let made = rows.get(name);
        if (!made) {
          made = element("tr", {}, ...columns.map((column) => element("td", { class: column.number ? "number" : null })));
          rows.set(name, made);
        }
        columns.forEach((column, index) => {
          const value = column.of(row);
          const cell = made.children[index];
          if (column.kind) cell.className = `${column.number ? "number " : ""}${column.kind(row)}`;
          const target = column.href ? (cell.firstChild ?? cell.appendChild(element("a"))) : cell;
          if (column.href) target.setAttribute("href", column.href(row));
          say(target, column.show ? column.show(value) : value);
        });
        const next = before ? before.nextSibling : body.firstChild;
        if (next !== made) body.insertBefore(made, next);
        before = made;
      }
      for (const [name, made] of rows) {
        if (!seen.has(name)) {
          made.remove();
          rows.delete(name);
        }
      }
    }
    return { tell };
  }

  // ---- bars

  /** Bars: `tell([{ name, value, figure }], { most, even })`; `even` is where a line stands, as a value. */
  function bars(place) {
    place.classList.add("bars");
    const rows = new Map();
    function tell(all, { most, even } = {}) {
      const top = most || Math.max(1e-9, ...all.map((row) => row.value), even || 0);
      const part = (value) => `${Math.min(100, (100 * value) / top)}%`;
      all.forEach((row, index) => {
        let made = rows.get(row.name);
        if (!made) {
          made = {
            fill: element("div", { class: "fill" }),
            even: element("div", { class: "even", hidden: "" }),
            figure: element("span", { class: "figure" }),
          };
          made.fill.style.background = colour(index);
          const track = element("div", { class: "track" }, made.fill, made.even);
          made.row = element("div", { class: "row" }, element("span", {}, row.name), track, made.figure);
          rows.set(row.name, made);
          place.append(made.row);
        }
        made.fill.style.width = part(row.value);
        made.even.hidden = even === undefined;
        if (even !== undefined) made.even.style.left = part(even);
        say(made.figure, row.figure);
      });
      for (const [name, made] of rows) {
        if (!all.some((row) => row.name === name)) {
          made.row.remove();
          rows.delete(name);
        }
      }
    }
    return { tell };
  }

  // ---- lines over time

  /**
   * Lines over time: `push(at_ms, { name: value })`. Keeps the last `span_ms`. With `spark` it is one small line
   * without axes. `colours` maps the names of lines to CSS colours.
   */
  function lines(place, { span_ms = 120000, show = number, spark = false, label = "", colours = {} } = {}) {
    const [width, height] = spark ? [160, 28] : [800, 180];
    const [left, bottom] = spark ? [0, 2] : [56, 20];
    const picture = element("svg:svg", {
      class: spark ? "spark" : "lines",
      viewBox: `0 0 ${width} ${height}`,
      preserveAspectRatio: "none",
      role: "img",
      "aria-label": label,
    });
    const key = element("div", { class: "key" });
    place.append(picture);
    if (!spark) place.append(key);
    const points = [];
    const drawn = new Map();
    const grid = spark ? [] : [0, 0.5, 1].map(() => {
      const line = element("svg:line", { stroke: "var(--edge)", "vector-effect": "non-scaling-stroke" });
      picture.append(line);
      return line;
    });
    const figures = spark ? [] : [0, 0.5, 1].map((at) => {
      const text = element("span", { class: "quiet" });
      text.style.cssText = `position:absolute;left:0;font-size:12px;transform:translateY(-50%);top:${(1 - at) * 100}%`;
      return text;
    });
    if (!spark) {
      place.style.position = "relative";
      const scale = element("div", { "aria-hidden": "true" }, ...figures);
      scale.style.cssText = `position:absolute;left:0;top:8px;height:${height - bottom - 8}px;width:${left}px`;
      place.append(scale);
    }
    function draw(now) {
      const names = [...new Set(points.flatMap((point) => Object.keys(point.values)))];
      const top = nice(Math.max(0, ...points.flatMap((point) => Object.values(point.values))) || 1);
      const x = (at) => left + ((width - left) * (at - (now - span_ms))) / span_ms;
      const y = (value) => height - bottom - ((height - bottom - (spark ? 2 : 8)) * value) / top;
      grid.forEach((line, index) => {
        const at = y(top * [0, 0.5, 1][index]);
        line.setAttribute("x1", left);
        line.setAttribute("x2", width);
        line.setAttribute("y1", at);
        line.setAttribute("y2", at);
      });
      figures.forEach((text, index) => say(text, show(top * [0, 0.5, 1][index])));
      names.forEach((name, index) => {
        let line = drawn.get(name);
        if (!line) {
          line = element("svg:polyline", {
            fill: "none",
            "stroke-width": spark ? 1.5 : 2,
            "vector-effect": "non-scaling-stroke",
            "stroke-linejoin": "round",
          });
          line.style.stroke = colours[name] ?? colour(index);
          drawn.set(name, line);
          picture.append(line);
          const square = element("i", {});
          square.style.background = colours[name] ?? colour(index);
          key.append(element("span", {}, square, name));
        }
        const path = points.filter((point) => name in point.values);
        line.setAttribute("points", path.map((point) => `${x(point.at).toFixed(1)},${y(point.values[name]).toFixed(1)}`).join(" "));
      });
    }
    function push(at, values) {
      // The clock of a server that has restarted may begin again.
      if (at < points.at(-1)?.at) points.length = 0;
      points.push({ at, values });
      while (points.length && points[0].at < at - span_ms) points.shift();
      draw(at);
    }
    return { push };
  }

  /** The next number that is 1, 2 or 5 times a power of ten. */
  function nice(value) {
    const power = 10 ** Math.floor(Math.log10(value));
    const found = [1, 2, 5, 10].find((step) => step * power >= value);
    return found * power;
  }

  // ---- keyboard and theme

  const keys = new Map();
  document.addEventListener("keydown", (event) => {
    const typing = event.target.closest && event.target.closest("input, textarea, select, [contenteditable]");
    if (typing || event.ctrlKey || event.metaKey || event.altKey) return;
    const act = keys.get(event.key);
    if (act) {
      event.preventDefault();
      act();
    }
  });

  function remembered() {
    try {
      return localStorage.getItem("kit-theme");
    } catch {
      return null;
    }
  }

  function theme(name) {
    document.documentElement.dataset.theme = name;
    try {
      localStorage.setItem("kit-theme", name);
    } catch {
      // A browser that keeps nothing still shows it.
    }
  }

  function other_theme() {
    const dark = matchMedia("(prefers-color-scheme: dark)").matches;
    const now = document.documentElement.dataset.theme || (dark ? "dark" : "light");
    theme(now === "dark" ? "light" : "dark");
  }

  const before = remembered();
  if (before === "dark" || before === "light") document.documentElement.dataset.theme = before;
  keys.set("t", other_theme);
  document.addEventListener("DOMContentLoaded", () => {
    for (const button of document.querySelectorAll("[data-kit=theme]")) button.addEventListener("click", other_theme);
  });

  return { element, say, number, bytes, micros, share, whole, rates, request, ask, poll, live, is_stale, table, bars, lines, keys, colour };
})();
