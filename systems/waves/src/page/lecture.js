// Going through time: through one wave message by message, or through all that the page has seen. Beside the picture stand
// what the algorithm does now, and what the chosen unit knows.
"use strict";

/**
 * `page` has what this needs of the page: `history()`, `live()` (the state now), `name(unit)`, `chosen()`, `too_long()`
 * (the report on the newest wave, if it cannot be gone through), `show(state, wave, is_live)` and `moved()`, which is called after each change of the moment.
 */
const lecture = (page) => {
  /** The most messages that a unit's panel lists: the last ones. */
  const LISTED_MAX = 3;
  const HISTORY_MS = 100;
  const { element, say } = kit;
  const $ = (id) => document.getElementById(id);

  /** The wave that is gone through; null: everything that happened. */
  let wave = null;
  /** The step of the wave, or the position in the history; null: live. */
  let at = null;
  /** The wave's state at that step. */
  let state = null;
  let playing = 0;

  const first = () => (wave ? 0 : page.history().first());
  const end = () => (wave ? wave.got.length : page.history().end());
  /** How long a message takes, in milliseconds: the slider doubles the speed from mark to mark. */
  const message_ms = () => 1000 / 2 ** Number($("speed").value);

  function go(to) {
    const before = at;
    at = to === null ? null : Math.max(first(), Math.min(to, end()));
    state = wave && at !== null ? replay.at(wave, at) : null;
    const view = at === null ? page.live() : wave ? timeline.begin(wave.net) : page.history().at(at);
    page.show(view, state);
    if (state && at === before + 1) page.picture.deliver(state.last, Math.min(1200, message_ms() * 0.8));
    else if (!wave && at !== null && page.history().update(at)) page.picture.animate(page.history().update(at));
    tell();
    page.moved();
  }

  /** From now on that wave is gone through: null for everything. */
  function choose(next, to = null) {
    wave = next;
    go(to);
  }

  // ---- beside the picture

  function tell() {
    const scrub = $("scrub");
    [scrub.min, scrub.max] = [String(first()), String(Math.max(first() + 1, end()))];
    scrub.value = at === null ? scrub.max : String(at);
    say("when", when());
    $("live").setAttribute("aria-pressed", String(at === null));
    $("save").disabled = !wave;
    say("now", (state ? [...words.now(state, page.name), ...(at === end() ? words.end(state) : [])] : invitation()).join(" "));
    tell_unit();
  }

  /** What can be done while no step is shown. */
  function invitation() {
    const how = "message by message with Next and Back, or with the arrow keys.";
    const then = "Select a unit to see what it knows at each step.";
    if (wave) return [`Step through ${words.title(wave, page.name)} ${how}`, then];
    const report = page.too_long();
    if (!report) return [`Start a wave, and step through it ${how}`, then];
    return [`${words.title(report, page.name)} has ${kit.whole(report.messages)} messages, too many to step through.`, "Try a smaller network."];
  }

  function when() {
    if (at === null) return `live, events: ${page.history().end()}`;
    if (wave) return `step ${at} of ${end()}`;
    const time = (position) => (page.history().update(position) || { at_us: 0 }).at_us;
    return at > first() ? `${((time(at) - time(end())) / 1e6).toFixed(1)} s` : "the beginning";
  }

  const DID = { out: "asks", back: "answers", sets: "sets", gave_up: "timed out", late: "joined late" };

  function messages(all, other) {
    const last = all.slice(-LISTED_MAX).map((each) => `${page.name(each[other])} (${DID[each.kind]})`);
    return all.length ? `${all.length}: ${all.length > LISTED_MAX ? "…, " : ""}${last.join(", ")}` : "nothing yet";
  }

  /** What the chosen unit knows; without one, the unit at which the step happens. */
  function tell_unit() {
    const chosen = page.chosen();
    const id = chosen === null && state ? state.last.to : chosen;
    $("unit").hidden = !state || id === null;
    if ($("unit").hidden) return;
    say("unit-name", page.name(id));
    const unit = state.units.get(id);
    const all = (units) => [...units].sort((a, b) => a - b).map(page.name).join(", ") || "none";
    const is_echo = wave.algorithm === "Echo";
    const rows = !unit ? [["State", "has not heard of the wave"]] : [
      ["State", unit.is_done ? (is_echo && unit.parent !== null ? "has answered" : "has decided") : "active"],
      [is_echo ? "Parent" : "First heard from", unit.parent === null ? "none: it started the wave" : page.name(unit.parent)],
      ["Waits for", all(unit.waits)],
      ...(is_echo ? [] : [["Inc", all(unit.inc)], ["NInc", all(unit.ninc)]]),
      ["Received", messages(unit.received, "from")],
      ["Sent", messages(unit.sent, "to")],
    ];
    $("unit-knows").replaceChildren(...rows.flatMap(([name, text]) => [element("dt", {}, name), element("dd", {}, text)]));
  }

  // ---- buttons and keys

  function stop() {
    clearTimeout(playing);
    playing = 0;
    say("play", "▶ Play");
  }

  function play() {
    if (playing) return stop();
    say("play", "❚❚ Stop");
    if (at === null || at >= end()) go(first());
    const next = () => {
      if (at === null || at >= end()) return stop();
      go(at + 1);
      playing = setTimeout(next, wave ? message_ms() : HISTORY_MS);
    };
    playing = setTimeout(next, wave ? message_ms() : HISTORY_MS);
  }

  const stopped = (act) => () => { stop(); act(); };
  // From live, forwards is to the beginning of the wave, and backwards to its end.
  const next = stopped(() => go(at === null ? first() : at + 1));
  const back = stopped(() => go(at === null ? end() : at - 1));
  const live = stopped(() => go(null));
  for (const [id, key, act] of [["next", "ArrowRight", next], ["back", "ArrowLeft", back], ["live", "l", live], ["play", "s", play]]) {
    $(id).addEventListener("click", act);
    kit.keys.set(key, act);
  }
  kit.keys.set("Home", stopped(() => go(first())));
  // Once something is chosen there, the arrow keys are for the steps again. By keyboard that is at Enter or Escape: each arrow key
  // chooses the next one already.
  for (const [id, chosen] of [["which", "change"], ["pick", "change"], ["scrub", "pointerup"], ["speed", "pointerup"]]) {
    const field = $(id);
    let by_key = false;
    field.addEventListener("pointerdown", () => { by_key = false; });
    field.addEventListener("keydown", () => { by_key = true; });
    field.addEventListener(chosen, () => { if (!by_key) field.blur(); });
    field.addEventListener("keyup", (event) => { if (["Enter", "Escape"].includes(event.key)) field.blur(); });
  }
  $("scrub").addEventListener("input", stopped(() => go(Number($("scrub").value))));
  const tell_speed = () => {
    const speed = 2 ** Number($("speed").value);
    say("speed-is", speed < 1 ? `${1 / speed} s per message` : `${speed} per second`);
  };
  $("speed").addEventListener("input", tell_speed);
  tell_speed();

  return { choose, tell, wave: () => wave, at: () => at, state: () => state };
};
