// What an algorithm does at one step of a wave, in two sentences.
"use strict";

const words = (() => {
  const NAMED_MAX = 4;

  /** "unit-5 and unit-7", or their number when they are many. */
  function list(units, name) {
    const all = [...units];
    if (all.length > NAMED_MAX) return `${all.length} units`;
    const names = all.map(name);
    return names.length < 2 ? names.join("") : `${names.slice(0, -1).join(", ")} and ${names[names.length - 1]}`;
  }

  const missed = { gave_up: "gets no reply from", late: "gets a late-joiner reply from" };

  function echo(state, name) {
    const { from, to, kind, is_first, asked, decides } = state.last;
    const unit = state.units.get(to);
    const [me, other] = [name(to), name(from)];
    if (kind === "start") {
      if (decides) return [`${me} starts the echo, and has no neighbours.`, "It decides at once."];
      return [`${me} starts the echo and asks ${list(asked, name)}.`, "It decides when it has heard from all of them."];
    }
    if (is_first) {
      const first = `${me} has heard from ${other} for the first time: ${other} becomes its parent`;
      return decides
        ? [`${first}.`, `It has no other neighbours to ask, so it answers ${other} at once.`]
        : [`${first}, and it asks ${list(asked, name)}.`, `It answers ${other} when it has heard from all of them.`];
    }
    const first = missed[kind] ? `${me} ${missed[kind]} ${other}, and stops waiting for it.`
      : kind === "back" ? `${me} receives the answer from ${other}, which covers ${other} and its subtree.`
        : `${me} and ${other} have asked each other: their link is not part of the tree.`;
    if (!decides) return [first, unit.waits.size ? `It still waits for ${list(unit.waits, name)}.` : "It has answered already."];
    const done = unit.received.some((each) => missed[each.kind]) ? "It expects no more answers" : "It has heard from all its neighbours";
    const of = state.units.size < state.wave.units ? ` of ${state.wave.units}` : "";
    return [first, unit.parent === null
      ? `${done} and decides: ${state.units.size}${of} units took part.`
      : `${done} and answers its parent ${name(unit.parent)}.`];
  }

  function finn(state, name) {
    const { from, to, kind, is_first, asked, decides, news } = state.last;
    const unit = state.units.get(to);
    const me = name(to);
    const told = asked.length ? `It sends an update to ${list(asked, name)}` : "It sends nothing";
    if (kind === "start") return [`${me} starts: its Inc contains only itself.`, `${told}; a unit updates all its neighbours whenever its sets grow.`];
    const grown = [["Inc", news.inc], ["NInc", news.ninc]].filter(([, more]) => more.length)
      .map(([set, more]) => `it adds ${list(more, name)} to its ${set}`).join(", ");
    const heard = missed[kind] ? `${me} ${missed[kind]} ${name(from)}` : `${me} has heard from ${name(from)}${is_first ? " for the first time" : ""}`;
    const then = decides ? " and decides: Inc and NInc are equal"
      : unit.waits.size ? ` and still waits for ${list(unit.waits, name)}` : unit.is_done ? "; it has decided" : "";
    return [`${heard}: ${grown || "its sets do not change"}.`, `${told}${then}.`];
  }

  /** Two sentences about the last step; `name(unit)` is what a unit is called. */
  const now = (state, name) => (state.wave.algorithm === "Echo" ? echo : finn)(state, name);

  /** The sentence that follows the last step of Finn's algorithm, whose last message rarely changes anything. */
  function end({ wave, units }) {
    const decided = [...units.values()].filter((unit) => unit.is_done).length;
    return wave.algorithm === "Echo" ? [] : [`The wave is over: ${decided} of ${wave.units} units have decided.`];
  }

  /** "Echo no. 3 from unit-0" for the wave with the ID 0.3. */
  function title({ algorithm, wave }, name) {
    const [initiator, number] = wave.split(".");
    return `${algorithm} no. ${number} from ${name(Number(initiator))}`;
  }

  /** "grid network, seed 1" for the label `family=grid&units=9&seed=1&cpu=4`. */
  function network(label) {
    const { topology, family, seed } = Object.fromEntries(new URLSearchParams(label));
    return topology ?? (family ? `${family} network, seed ${seed}` : "a network");
  }

  return { now, end, title, network, list };
})();

if (typeof module !== "undefined") module.exports = words;
