// Rows come made from the server, escaped there; this script puts them in their places when something has changed, and
// keeps open what people have opened. It follows the output of running programs, and sends programs of one's own.
"use strict";

(() => {
  /** Running programs whose output is followed at a time. */
  const FOLLOWED_MAX = 10;

  const find = (id) => document.getElementById(id);

  const rows = (place, html) => {
    const body = find(place);
    if (!body || html === undefined || body.dataset.shown === html) return;
    const open = new Set([...body.querySelectorAll("details[open]")].map((each) => each.id));
    body.innerHTML = html;
    body.dataset.shown = html;
    for (const each of body.querySelectorAll("details")) each.open = open.has(each.id);
    show_times();
  };

  const update = (news) => {
    rows("jobs", news.jobs);
    rows("nodes", news.nodes);
    kit.say("summary", news.summary);
    kit.say("limits", news.limits);
    for (const place of document.querySelectorAll("#jobs .live")) show_output(place);
  };

  /** Times as clocks here have them, and how long each program has been running. */
  const show_times = () => {
    for (const each of document.querySelectorAll("#jobs time")) {
      kit.say(each, new Date(each.dateTime).toLocaleString([], { dateStyle: "short", timeStyle: "medium" }));
    }
    for (const each of document.querySelectorAll("#jobs [data-since]")) {
      kit.say(each, `running for ${Math.max(0, Math.round((Date.now() - each.dataset.since) / 1000))} s`);
    }
  };

  // ---- output of running programs

  const outputs = new Map();
  const job_of = (place) => place.closest("tr").dataset.id;

  const show_output = (place) => {
    const known = outputs.get(job_of(place));
    if (!known || place.textContent === known.text) return;
    place.textContent = known.text;
    place.scrollTop = place.scrollHeight;
  };

  const follow = async (id) => {
    const known = outputs.get(id) || { text: "", stdout: 0, stderr: 0, attempt: 0 };
    const answer = await fetch(`/api/v1/jobs/${id}/output?stdout=${known.stdout}&stderr=${known.stderr}`);
    if (!answer.ok) return;
    const news = await answer.json();
    // Another attempt begins anew.
    const is_new = known.attempt !== 0 && known.attempt !== news.attempt;
    outputs.set(id, {
      text: is_new ? "" : (known.text + news.stdout + news.stderr).slice(-20000),
      stdout: is_new ? 0 : news.stdout_next,
      stderr: is_new ? 0 : news.stderr_next,
      attempt: news.attempt,
    });
  };

  const follow_all = async () => {
    const places = document.hidden ? [] : [...document.querySelectorAll("#jobs .live")].slice(0, FOLLOWED_MAX);
    const ids = places.map(job_of);
    for (const id of outputs.keys()) if (!document.hidden && !ids.includes(id)) outputs.delete(id);
    // A node that does not answer now may do so the next time.
    await Promise.allSettled(ids.map(follow));
    for (const place of document.querySelectorAll("#jobs .live")) show_output(place);
    setTimeout(follow_all, 1000);
  };

  // ---- a program of one's own

  /** Words as a shell has them: quotes hold some together. */
  const WORD = /(?:"[^"]*"|'[^']*'|[^\s"'])+/g;
  const words = (text) => (text.match(WORD) ?? []).map((word) => word.replace(/"([^"]*)"|'([^']*)'/g, "$1$2"));

  /** The text of a file in UTF-8 or UTF-16; throws for any other. */
  const text_of = async (file) => {
    const bytes = new Uint8Array(await file.arrayBuffer());
    const encoding = { "255,254": "utf-16le", "254,255": "utf-16be" }[bytes.slice(0, 2).join()] ?? "utf-8";
    return new TextDecoder(encoding, { fatal: true }).decode(bytes);
  };

  let hiding;

  const show_problem = (problem) => {
    kit.say("problem", problem);
    clearTimeout(hiding);
    hiding = setTimeout(() => kit.say("problem", ""), 15000);
  };

  /** Sends a request; a refusal is shown for a while, with the server's own words. */
  const send = async (address, options) => {
    let problem = "";
    try {
      const answer = await fetch(address, { method: "POST", redirect: "manual", ...options });
      if (answer.status >= 400) problem = (await answer.json()).error;
    } catch {
      problem = "The server does not answer.";
    }
    show_problem(problem);
  };

  const run = async (form) => {
    const value = (name) => form.elements[name].value;
    if (value("args").replace(WORD, "").trim()) return show_problem("The arguments have an unclosed quote.");
    const job = { program: value("program"), args: words(value("args")) };
    for (const name of ["memory_mb", "timeout_s", "retries"]) job[name] = Number(value(name));
    for (const name of ["interpreter", "name"]) if (value(name)) job[name] = value(name);
    await send("/api/v1/jobs", { body: JSON.stringify(job), headers: { "Content-Type": "application/json" } });
  };

  document.addEventListener("submit", (event) => {
    const form = event.target;
    const is_button = find("own") && form.closest("#jobs, #nodes");
    if (form.id !== "own" && !is_button) return;
    event.preventDefault();
    if (is_button) send(form.action);
    else run(form);
  });

  find("file")?.addEventListener("change", async (event) => {
    const [file] = event.target.files;
    if (!file) return;
    const form = find("own");
    try {
      form.elements.program.value = await text_of(file);
    } catch {
      form.elements.program.value = "";
      return show_problem(`${file.name} is not text in UTF-8 or UTF-16: save it as UTF-8.`);
    }
    form.elements.name.value = file.name;
    const interpreters = { awk: "awk -f", bash: "bash", cjs: "node", js: "node", mjs: "node", pl: "perl", rb: "ruby", sh: "bash" };
    // A first line that names an interpreter knows better; and the file before may have had another.
    const has_own = form.elements.program.value.startsWith("#!");
    form.elements.interpreter.value = (!has_own && interpreters[file.name.split(".").pop().toLowerCase()]) || "";
  });

  if (find("jobs")) {
    kit.live("/news", update);
    show_times();
    setInterval(show_times, 1000);
    if (find("own")) follow_all();
  }

  const log = find("log");
  if (log) {
    log.textContent = "";
    const source = new EventSource("/logging");
    source.onopen = () => (log.textContent = "");
    source.onmessage = (event) => {
      const follows = window.innerHeight + window.scrollY >= document.body.scrollHeight - 40;
      log.append(`${event.data}\n`);
      if (follows) window.scrollTo(0, document.body.scrollHeight);
    };
  }
})();
