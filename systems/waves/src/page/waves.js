// The page of a network: it hears what happens, shows the state now or at a chosen moment, and changes the network.
"use strict";

(() => {
  const LINES_SHOWN = 200;
  /** The waves that can be chosen, and the most messages of one that is gone through step by step. */
  const WAVES_LISTED = 24;
  const PERIODIC_LISTED = 4;
  const STEPS_MAX = 5000;
  /** In networks of up to so many units the service records every wave. */
  const RECORDED_UNITS_MAX = 256;
  /** Browsers refuse more than some hundred changes of the address a minute. */
  const ADDRESS_MS = 250;
  /** The clocks of the service and the browser differ by less than this fraction. */
  const DRIFT_MAX = 0.01;

  const $ = (id) => document.getElementById(id);
  const { element, say } = kit;
  const { PROPERTIES, discrepancy } = timeline;

  /** The service's answer to `/state`, or the file that this page was saved as. */
  let net = null;
  /** The time on the page's clock at which the service's clock was zero. */
  let origin_ms = 0;
  let history = null;
  /** The state now, and the one that is shown. */
  let live = null;
  let view = null;
  let chosen = null;

  const name_of = (unit) => (live && live.names[unit]) || `unit ${unit}`;
  const port = (unit) => live.ports[unit];
  const chosen_unit = () => (chosen && chosen.unit !== undefined ? chosen.unit : null);

  function trouble(error) {
    $("trouble").hidden = !error;
    say("trouble", error ? error.message : "");
  }

  const picture_of = picture($("net"), (what) => choose(what));
  const time = lecture({
    history: () => history, live: () => live, name: name_of, chosen: chosen_unit, picture: picture_of, moved: save_address,
    too_long: () => [newest_lesson()].find((report) => report && report.messages > STEPS_MAX),
    show: (state, wave) => { view = state; show(wave); },
  });

  // ---- what happens

  /** After a hello, updates wait for the state that they belong to. */
  let early = null;
  async function on_update(update) {
    if (update.hello) {
      early = early || [];
      const uptime_us = (performance.now() - origin_ms) * 1000;
      const answer = await kit.ask("GET", "/state").catch((error) => {
        // The kit reconnects, and the new stream begins with another hello.
        early = null;
        throw error;
      });
      // A service that has restarted has lost the added units, and uses the IDs of earlier waves again.
      const has_restarted = answer.at_us < uptime_us * (1 - DRIFT_MAX);
      if (has_restarted || answer.label !== net.label) return location.replace("/");
      const later = early || [];
      early = null;
      take({ at_us: answer.at_us, sync: timeline.begin(answer) });
      later.filter((each) => each.at_us > answer.at_us).forEach(take);
    } else if (early) early.push(update);
    else take(update);
  }

  function take(update) {
    const notes = update.notes || [];
    if (notes.some((note) => note.what === "topology")) return location.replace("/");
    history.push(update);
    timeline.apply(live, update);
    if (time.at() === null) {
      view = live;
      show(null);
      picture_of.animate(update);
    } else figures();
    plot.push(update.at_us / 1000, { discrepancy: discrepancy(live) });
    time.tell();
    log(update);
    // Waves that no page has watched may not be recorded: they are opened only when they are chosen.
    if (update.sync && live.load.length > RECORDED_UNITS_MAX) followed = (newest_lesson() || { wave: "" }).wave;
    if (update.sync || notes.some((note) => note.what === "report")) {
      list_waves();
      follow();
    }
  }

  // ---- waves to go through

  const newest_lesson = () => live.reports.findLast((report) => !timeline.is_periodic(report));

  /** The reports of the newest waves, newest first. Only a few of them may be periodic. */
  function recent() {
    const newest = (is_periodic, count) => live.reports.filter((report) => timeline.is_periodic(report) === is_periodic).slice(-count);
    const listed = [...newest(false, WAVES_LISTED), ...newest(true, PERIODIC_LISTED)];
    return live.reports.filter((report) => listed.includes(report)).reverse();
  }

  /** The wave that is offered to be gone through: the newest, unless one is gone through already. */
  let followed = "";
  /** Whether a button of this page has started a wave, which then opens at its first step. */
  let is_expected = false;
  function follow() {
    const last = newest_lesson();
    if (!last || last.wave === followed || time.at() !== null) return;
    followed = last.wave;
    const at = is_expected ? 0 : null;
    is_expected = false;
    if (last.messages <= STEPS_MAX) return open_wave(last.wave, at);
    // Next would go through the wave before it.
    time.choose(null);
    list_waves();
  }

  function list_waves() {
    const wave = time.wave();
    const title = (report) => words.title(report, name_of) + (timeline.is_periodic(report) ? " (balancing)" : "");
    const options = recent().filter((report) => report.messages <= STEPS_MAX).map((report) => [report.wave, title(report)]);
    if (wave && !options.some(([id]) => id === wave.wave)) options.unshift([wave.wave, title(wave)]);
    $("which").replaceChildren(...[["", "all events"], ...options].map(([value, text]) => element("option", { value }, text)));
    $("which").value = wave ? wave.wave : "";
  }

  /** Asks for what was recorded of a wave, and goes through it from now on. `check` is the checksum from a link. */
  async function open_wave(id, at = null, check = null) {
    try {
      const answer = await kit.ask("GET", `/wave/${id}`);
      if (answer.steps_more) throw new Error(`Wave ${id} has too many messages to step through.`);
      const steps = answer.steps.filter((step) => step.kind !== "start").sort((a, b) => a.at_us - b.at_us || a.unit - b.unit);
      const report = answer.reports.at(-1);
      const wave = wave_on(replay.network_then(answer, report), id, report.algorithm, steps.map((step) => [step.from, step.unit, step.kind]));
      wave.got = replay.ordered(wave);
      if (check && check !== wave_address.checksum(wave.net, replay.write(wave))) {
        throw new Error(`This link is incomplete, and the service's wave ${id} is another one. Ask for the whole link.`);
      }
      go_through(wave, at);
    } catch (error) {
      trouble(error);
    }
  }

  const wave_on = (of, id, algorithm, got) => ({ wave: id, algorithm, got, links: of.links.map(([a, b]) => [a, b]), units: of.units.length, net: of });

  function go_through(wave, at) {
    time.choose(wave, at);
    list_waves();
  }

  $("which").addEventListener("change", () => {
    if ($("which").value) open_wave($("which").value, 0);
    else time.choose(null);
  });
  $("save").addEventListener("click", () => {
    const { wave, algorithm, got, net: of } = time.wave();
    const { label, units, links } = of;
    files.save({ label, units, links, reports: [], wave, algorithm, got, at: time.at() || 0 }).catch(trouble);
  });

  // ---- what is shown

  function show(wave) {
    picture_of.show(view, net.label, chosen, wave);
    key(Boolean(wave));
    buttons();
    figures();
  }

  function figures() {
    const last = live.reports.findLast((report) => report.wave === time.wave()?.wave) ?? newest_lesson() ?? live.reports.at(-1);
    const number = last?.wave.split(".")[1];
    const tasks = view.load.reduce((sum, each) => sum + each, 0);
    const cpus = view.cpu.reduce((sum, each, unit) => sum + (view.alive[unit] ? each : 0), 0);
    const living = view.alive.filter(Boolean).length;
    say("over", kit.whole(live.over));
    say("over-more", last ? `no. ${number} took ${last.took_us === null ? "–" : kit.micros(last.took_us)}` : "none yet");
    say("tasks", kit.whole(tasks));
    say("tasks-more", `${kit.whole(living)} units, ${kit.whole(cpus)} CPUs`);
    say("discrepancy", discrepancy(view).toFixed(2));
    say("messages-name", last ? `Messages in ${last.algorithm} no. ${number}` : "Messages");
    say("messages", last ? kit.whole(last.messages) : "–");
    const sign = last && last.algorithm === "Echo" && last.missing_count === 0 ? "exactly" : "at most";
    say("messages-more", last ? `${sign} ${kit.whole(last.most)} (${last.algorithm}, ${kit.whole(last.links)} links)` : "");
    say("verdict", live.broken ? `${kit.whole(live.broken)} broken` : last ? "none broken" : "–");
    $("verdict").className = `value ${live.broken ? "bad" : "good"}`;
    say("verdict-more", last && last.missing_count ? `${last.missing_count} missing from that wave` : PROPERTIES.join(", "));
    waves.tell(recent());
  }

  const waves = kit.table($("waves"), [
    { name: "wave", of: (report) => report.wave },
    { name: "algorithm", of: (report) => (report.algorithm === "Directed" ? "Finn on one-way links (not a wave)" : report.algorithm) },
    { name: "purpose", of: (report) => report.purpose.toLowerCase() },
    { name: "units reached", of: (report) => report.units, show: kit.whole, number: true },
    { name: "total units", of: (report) => report.of, show: kit.whole, number: true },
    { name: "messages", of: (report) => report.messages, show: kit.whole, number: true },
    { name: "message limit", of: (report) => report.most, show: kit.whole, number: true },
    { name: "max per channel", of: (report) => report.channel_max, show: kit.whole, number: true },
    { name: "duration", of: (report) => report.took_us, show: (us) => (us === null ? "–" : kit.micros(us)), number: true },
    ...PROPERTIES.map((name) => ({ name, of: (report) => report[name] })),
    { name: "missing", of: (report) => report.missing_count, show: (count) => count || "", number: true },
  ], (report) => report.wave);
  const plot = kit.lines($("plot"), { label: "Discrepancy over time", show: (value) => value.toFixed(1) });

  const DESCRIPTIONS = {
    kill: (note) => `${name_of(note.unit)} died`,
    revive: (note) => `${name_of(note.unit)} is back`,
    cut: (note) => `the link from ${name_of(note.a)} to ${name_of(note.b)} was cut`,
    heal: (note) => `the link from ${name_of(note.a)} to ${name_of(note.b)} was healed`,
    add: (note) => `${note.name} was added`,
    gave_up: (note) => `wave ${note.wave}: ${name_of(note.by)} gave up on ${name_of(note.unit)} (${note.why})`,
    report: ({ report }) => `wave ${report.wave} (${report.algorithm}): ${report.messages} messages, ${report.units} of ${report.of} units`
      + (report.missing_count ? `, ${report.missing_count} missing` : ""),
  };

  function log(update) {
    for (const each of update.notes || []) {
      if (DESCRIPTIONS[each.what]) $("log").prepend(element("li", {}, DESCRIPTIONS[each.what](each)));
    }
    if ((update.moves || []).length) $("log").prepend(element("li", {}, `${update.moves.length + update.moves_more} tasks moved`));
    while ($("log").children.length > LINES_SHOWN) $("log").lastChild.remove();
  }

  // ---- changes

  async function act(address) {
    // Who starts a wave or changes the network wants to see that, and not the wave that was gone through before.
    if (time.at() !== null) time.choose(time.wave());
    try {
      const answer = await kit.ask("POST", address);
      if (answer.status === "error") throw new Error(answer.message || "The request was rejected.");
      trouble(null);
    } catch (error) {
      is_expected = false;
      trouble(error);
    }
  }

  const at_unit = () => (chosen_unit() === null ? "" : `&unit=${port(chosen.unit)}`);
  for (const button of document.querySelectorAll("[data-act]")) {
    button.addEventListener("click", () => {
      is_expected = button.id !== "balance";
      // A unit stays selected after it was killed, and the next wave should show how the others get by without it.
      act(button.dataset.act + (live.alive[chosen_unit()] ? at_unit() : ""));
    });
  }
  kit.keys.set("Escape", () => choose(null));
  $("tasks-10").addEventListener("click", () => act(`/tasks?count=10${at_unit()}`));
  $("tasks-200").addEventListener("click", () => act(`/tasks?count=200${at_unit()}`));
  $("kill").addEventListener("click", () => act(`/${live.alive[chosen.unit] ? "kill" : "revive"}?unit=${port(chosen.unit)}`));
  $("cut").addEventListener("click", () => {
    const [a, b] = chosen.link;
    act(`/${is_cut(chosen.link) ? "heal" : "cut"}?a=${port(a)}&b=${port(b)}`);
  });
  $("add").addEventListener("click", () => act(`/units?cpu=4${chosen_unit() !== null ? `&links=${port(chosen.unit)}` : ""}`));
  $("pick").addEventListener("change", () => {
    const unit = live.ports.indexOf(Number($("pick").value));
    choose(unit < 0 ? null : { unit });
  });
  const is_cut = ([a, b]) => live.links.some((link) => link[0] === a && link[1] === b && link[2]);

  function choose(what) {
    chosen = what;
    const unit = chosen_unit();
    say("chosen", unit !== null ? `${name_of(unit)}, port ${port(unit)}`
      : what ? `${name_of(what.link[0])} – ${name_of(what.link[1])}` : "click a unit or a link to select it");
    if (unit !== null) $("pick").value = port(unit);
    show(time.state());
    time.tell();
    save_address();
  }

  /** Buttons for the selected unit or link. */
  function buttons() {
    const unit = chosen_unit();
    const link = chosen && chosen.link;
    $("kill").disabled = unit === null;
    $("cut").disabled = !link;
    say("kill", unit !== null && !live.alive[unit] ? "Revive unit" : "Kill unit");
    say("cut", link && is_cut(link) ? "Heal link" : "Cut link");
  }

  // ---- the address: network, unit, and a moment of a wave with the messages that it needs

  let address_timer = 0;
  function save_address() {
    clearTimeout(address_timer);
    if (!files.recorded()) address_timer = setTimeout(write_address, ADDRESS_MS);
  }

  function write_address() {
    const address = new URLSearchParams(net.label);
    if (chosen_unit() !== null) address.set("unit", port(chosen.unit));
    const wave = time.at() === null ? null : time.wave();
    if (wave) {
      address.set("wave", wave.wave);
      address.set("at", time.at());
      for (const [name, value] of wave_address.write(wave.net, replay.write(wave))) address.set(name, value);
    }
    window.history.replaceState(null, "", `?${address}${wave ? `#${replay.write(wave)}` : ""}`);
  }

  function restore_from_address() {
    const wanted = new URLSearchParams(location.search);
    const here = new URLSearchParams(net.label);
    const other = ["family", "units", "seed", "topology"].filter((key) => wanted.has(key) && wanted.get(key) !== here.get(key));
    const options = ["family", "units", "seed", "cpu", "topology"].filter((key) => wanted.has(key)).map((key) => `--${key} ${wanted.get(key)}`);
    if (other.length) return trouble(new Error(`This link is for another network. To view it, run: waves up ${options.join(" ")}`));
    const unit = view.ports.indexOf(Number(wanted.get("unit")));
    if (unit >= 0) choose({ unit });
    if (!wanted.has("wave")) return;
    const [id, at] = [wanted.get("wave"), Number(wanted.get("at")) || 0];
    // An address that was typed or shortened has no messages: the service may still have them.
    if (!location.hash && /^\d+\.\d+$/.test(id)) return open_wave(id, at, wanted.get("check"));
    const then = replay.network_then(net, wave_address.read(wanted));
    const messages = location.hash.slice(1);
    const wave = wanted.get("check") === wave_address.checksum(then, messages) && replay.read(id, messages, then.units.length, then.links);
    if (wave) go_through(wave_on(then, id, wave.algorithm, wave.got), at);
    else trouble(new Error("The wave in this link cannot be shown: its units or links were different, the link is incomplete, or an earlier release made it."));
  }

  // ---- the beginning

  /** What colours mean: of loads, or of a wave that is gone through. */
  function key(over_wave) {
    if ($("key").dataset.of === String(over_wave)) return;
    $("key").dataset.of = String(over_wave);
    const ramp = element("span", { class: "ramp" });
    ramp.style.background = `linear-gradient(90deg, ${[0, 0.5, 1, 1.5, 2].map((height) => picture_of.colour(height, true)).join(",")})`;
    const entry = (variable, text, shape) => {
      const square = element("i", { class: shape });
      square.style.background = `var(${variable})`;
      return element("span", {}, square, text);
    };
    const messages = [entry("--six", "outgoing message", "dot"), entry("--two", "answer", "dot"), entry("--four", "sets", "dot")];
    $("key").replaceChildren(element("span", {}, "3/4 means 3 tasks on 4 CPUs"), ...(over_wave
      ? [entry("--one", "reached by the wave"), entry("--three", "answered or decided; tree link"), ...messages]
      : [element("span", {}, "idle", ramp, "twice the average load, and at least two tasks per CPU"), ...messages, entry("--three", "moving task", "dot")]));
  }

  async function start() {
    const recorded = files.recorded();
    net = recorded || await kit.ask("GET", "/state");
    if (!recorded) origin_ms = performance.now() - net.at_us / 1000;
    history = timeline.keep(net);
    live = timeline.begin(net);
    view = live;
    show(null);
    time.tell();
    list_waves();
    if (recorded) {
      document.body.classList.add("saved");
      // Nothing is live here.
      kit.keys.delete("l");
      say("label", `${words.title(recorded, name_of)} · ${words.network(net.label)} · ${net.units.length} units, ${net.links.length} links`);
      return go_through(wave_on(net, recorded.wave, recorded.algorithm, recorded.got), recorded.at);
    }
    say("label", `${words.network(net.label)} · ${kit.whole(net.units.length)} units, ${kit.whole(net.links.length)} links on ${net.cores} cores · balancer ${net.balancer || "none"}`);
    plot.push(net.at_us / 1000, { discrepancy: discrepancy(live) });
    await restore_from_address();
    kit.live("/events", on_update, { probe: "/healthz" });
    const load = (file) => files.load(file).then(() => location.replace("/"), trouble);
    files.on_drop($("file"), load);
    for (const [name, id] of [["e", "echo"], ["f", "finn"], ["b", "balance"], ["a", "tasks-10"]]) kit.keys.set(name, () => $(id).click());
  }

  start().catch(trouble);
})();
