// A wave again, message by message. The service records which messages each unit received, in order. Everything else
// follows: a unit's parent, whom it waits for, Inc and NInc are what the algorithm makes of those messages. So the
// algorithms of `wave/echo.rs` and `wave/finn.rs` are here once more, for one network on one page.
//
// A wave is { wave, algorithm, units, links: [[a, b]], got: [[from, to, kind]] }. Its step 0 is its start, and each
// further step is one message that is received, or one neighbour that is given up.
"use strict";

const replay = (() => {
  const initiator = (wave) => Number(wave.wave.split(".")[0]);

  /** Messages on their way from one unit to another, the oldest first. */
  function channel(state, from, to) {
    const name = `${from}>${to}`;
    if (!state.channels.has(name)) state.channels.set(name, []);
    return state.channels.get(name);
  }

  function join(state, id, parent) {
    const unit = {
      parent, waits: new Set(state.near[id].from), inc: new Set(), ninc: new Set(), given_up: new Set(),
      sent: [], received: [], is_done: false,
    };
    state.units.set(id, unit);
    return unit;
  }

  function send(state, from, to, kind, news) {
    const message = { from, to, kind, news, is_received: false };
    state.sent.push(message);
    state.units.get(from).sent.push(message);
    channel(state, from, to).push(message);
  }

  /** A unit hears from a neighbour, gives it up, or starts the wave (`from` is null). Tells what it does then. */
  function echo(state, id, from) {
    const is_first = !state.units.has(id);
    const unit = state.units.get(id) || join(state, id, from);
    const asked = is_first ? state.near[id].to.filter((other) => other !== from) : [];
    asked.forEach((other) => send(state, id, other, "out"));
    unit.waits.delete(from);
    const decides = !unit.is_done && unit.waits.size === 0;
    if (decides) {
      unit.is_done = true;
      if (unit.parent !== null) send(state, id, unit.parent, "back");
    }
    return { is_first, asked, decides };
  }

  function finn(state, id, from, kind, message) {
    const is_first = !state.units.has(id);
    const unit = state.units.get(id) || join(state, id, from);
    const news = { inc: [], ninc: [], given_up: [] };
    const add = (set, other) => {
      if (unit[set].has(other)) return;
      unit[set].add(other);
      news[set].push(other);
    };
    add("inc", id);
    if (kind === "gave_up" || kind === "late") add("given_up", from);
    unit.waits.delete(from);
    if (unit.waits.size === 0) add("ninc", id);
    if (message) for (const set of ["inc", "ninc", "given_up"]) message.news[set].forEach((other) => add(set, other));
    const has_news = news.inc.length + news.ninc.length + news.given_up.length > 0;
    const asked = has_news ? state.near[id].to : [];
    asked.forEach((other) => send(state, id, other, "sets", news));
    const decides = !unit.is_done && [...unit.inc].every((other) => unit.ninc.has(other) || unit.given_up.has(other));
    unit.is_done = unit.is_done || decides;
    return { is_first, asked, decides, news };
  }

  /** The wave when its initiator has sent its first messages. */
  function start(wave) {
    const near = Array.from({ length: wave.units }, () => ({ from: [], to: [] }));
    for (const [a, b] of wave.links) {
      near[a].to.push(b);
      near[b].from.push(a);
      if (wave.algorithm === "Directed") continue;
      near[b].to.push(a);
      near[a].from.push(b);
    }
    const state = { wave, near, units: new Map(), channels: new Map(), sent: [], last: null };
    const id = initiator(wave);
    state.last = { from: null, to: id, kind: "start", ...(wave.algorithm === "Echo" ? echo : finn)(state, id, null) };
    return state;
  }

  /** Whether a step is a message that `echo` or `finn` has sent here. */
  const is_message = (kind) => kind !== "gave_up" && kind !== "late";

  function receive(state, [from, to, kind]) {
    const message = is_message(kind) ? channel(state, from, to).shift() : undefined;
    if (message) message.is_received = true;
    const done = state.wave.algorithm === "Echo" ? echo(state, to, from) : finn(state, to, from, kind, message);
    const known = message ? message.kind : kind;
    state.units.get(to).received.push({ from, to, kind: known });
    state.last = { from, to, kind: known, ...done };
  }

  /**
   * All receipts in one order. Cores record beside each other, so only the order at each unit is known. Of the messages
   * that can come next, the one that was sent first does: no message is received before it was sent. Timeouts keep
   * their order.
   */
  function ordered(wave) {
    const state = start(wave);
    const waiting = new Map();
    for (const each of wave.got) {
      if (!waiting.has(each[1])) waiting.set(each[1], []);
      waiting.get(each[1]).push(each);
    }
    const timeouts = wave.got.filter(([, , kind]) => !is_message(kind));
    let oldest = 0;
    const next = () => {
      while (oldest < state.sent.length && state.sent[oldest].is_received) oldest += 1;
      for (let at = oldest; at < state.sent.length; at += 1) {
        const { from, to, is_received } = state.sent[at];
        const [first] = (!is_received && waiting.get(to)) || [];
        if (first && first[0] === from && is_message(first[2])) return to;
      }
      // Units give up others when nothing comes any more.
      return timeouts.find((each) => state.units.has(each[1]) && waiting.get(each[1])?.[0] === each)?.[1];
    };
    const all = [];
    while (waiting.size) {
      const to = next() ?? waiting.keys().next().value;
      const queue = waiting.get(to);
      all.push(queue.shift());
      if (!queue.length) waiting.delete(to);
      receive(state, all[all.length - 1]);
    }
    return all;
  }

  /** The wave after so many receipts; `wave.got` must be in order. */
  function at(wave, step) {
    const state = start(wave);
    wave.got.slice(0, step).forEach((each) => receive(state, each));
    return state;
  }

  /** Links from parents to children, as far as the spanning tree is found. */
  const tree = (state) => [...state.units].filter(([, unit]) => unit.parent !== null).map(([id, unit]) => [unit.parent, id]);

  /** Messages on their way. */
  const flying = (state) => [...state.channels.values()].flat();

  /**
   * The network of a wave, from that of `/state` some time later. Units are only ever added, each with its links, so it is the
   * first `of` of them. `dead` and `cut` list the units and links that had failed when the wave started.
   */
  function network_then(now, { of, dead, cut }) {
    const cut_links = new Set(cut.map(String));
    const is_cut = (a, b) => cut_links.has(`${a},${b}`) || cut_links.has(`${b},${a}`);
    const units = now.units.slice(0, of).map((unit, id) => unit.with(4, Number(!dead.includes(id))));
    const links = now.links.filter(([a, b]) => a < of && b < of).map(([a, b]) => [a, b, Number(is_cut(a, b))]);
    return { ...now, units, links };
  }

  // ---- a wave as a short text, for addresses: `Echo:0-1.0-2.1-0`, with `g` and `l` for the given up and the late

  const MARKS = { gave_up: "g", late: "l" };

  const write = (wave) => `${wave.algorithm}:${wave.got.map(([from, to, kind]) => `${from}-${to}${MARKS[kind] || ""}`).join(".")}`;

  /** Null when the text is no wave of this network. */
  function read(id, text, units, links) {
    const [, algorithm, list] = /^(Echo|Finn|Directed):([\d\-.gl]*)$/.exec(text) || [];
    if (!algorithm || !/^\d+\.\d+$/.test(id) || Number(id.split(".")[0]) >= units) return null;
    const linked = new Set(links.flatMap(([a, b]) => [`${a}-${b}`, `${b}-${a}`]));
    const got = list.split(".").filter(Boolean).map((each) => {
      const [, pair, mark] = /^(\d+-\d+)([gl]?)$/.exec(each) || [];
      // A unit may give up any other, and hears from neighbours only.
      if (!pair || (!linked.has(pair) && mark !== "g") || pair.split("-").some((unit) => Number(unit) >= units)) return null;
      const kind = { g: "gave_up", l: "late" }[mark] || (algorithm === "Echo" ? "out" : "sets");
      return [...pair.split("-").map(Number), kind];
    });
    return got.includes(null) ? null : { wave: id, algorithm, units, links, got };
  }

  return { start, receive, ordered, at, tree, flying, network_then, write, read, initiator };
})();

if (typeof module !== "undefined") module.exports = replay;
