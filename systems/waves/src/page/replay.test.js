// node --test systems/waves/src/page/
"use strict";

const assert = require("node:assert");
const test = require("node:test");
const replay = require("./replay.js");
const words = require("./words.js");

const name = (unit) => `unit-${unit + 1}`;

/** A wave over a network where every message is received in the order of sending, recorded core by core. */
function recorded(algorithm, units, links, cores = 2) {
  const wave = { wave: "0.1", algorithm, units, links, got: [] };
  for (;;) {
    const next = replay.at(wave, wave.got.length).sent.find((message) => !message.is_received);
    if (!next) break;
    wave.got.push([next.from, next.to, next.kind]);
  }
  const core = (each) => each[1] % cores;
  return { ...wave, got: [...wave.got].sort((a, b) => core(a) - core(b)) };
}

const SQUARE = [[0, 1], [1, 2], [2, 3], [0, 3], [1, 3]];

test("an echo takes two messages a link, and its tree spans all units", () => {
  const wave = recorded("Echo", 4, SQUARE);
  assert.strictEqual(wave.got.length, 2 * SQUARE.length);
  const in_order = { ...wave, got: replay.ordered(wave) };
  const end = replay.at(in_order, in_order.got.length);
  assert.deepStrictEqual(replay.tree(end).sort(), [[0, 1], [0, 3], [1, 2]]);
  assert.ok([...end.units.values()].every((unit) => unit.is_done && unit.waits.size === 0));
  assert.deepStrictEqual(replay.flying(end), []);
  assert.strictEqual(end.last.to, 0, "the initiator decides last");
});

test("no message is received before it was sent, whatever core was recorded first", () => {
  for (const algorithm of ["Echo", "Finn"]) {
    const wave = recorded(algorithm, 4, SQUARE);
    const got = replay.ordered(wave);
    got.forEach(([from, to], step) => {
      const before = replay.at({ ...wave, got }, step);
      assert.ok(replay.flying(before).some((each) => each.from === from && each.to === to), `${algorithm} ${step}`);
    });
  }
});

test("Finn's units decide when Inc and NInc are equal and have everybody", () => {
  const wave = recorded("Finn", 4, SQUARE);
  const end = replay.at({ ...wave, got: replay.ordered(wave) }, wave.got.length);
  for (const unit of end.units.values()) {
    assert.ok(unit.is_done);
    assert.deepStrictEqual([...unit.inc].sort(), [0, 1, 2, 3]);
    assert.deepStrictEqual([...unit.ninc].sort(), [0, 1, 2, 3]);
  }
});

test("a neighbour that is given up is waited for no longer", () => {
  const wave = { wave: "0.1", algorithm: "Echo", units: 3, links: [[0, 1], [0, 2]], got: [[0, 1, "out"], [1, 0, "back"], [2, 0, "gave_up"]] };
  const end = replay.at(wave, 3);
  assert.ok(end.units.get(0).is_done && !end.units.has(2));
  assert.match(words.now(end, name).join(" "), /gets no reply from unit-3.*expects no more answers and decides: 2 of 3 units/);
});

test("timeouts at different units keep their order", () => {
  const got = [[0, 1, "out"], [0, 2, "out"], [3, 2, "gave_up"], [2, 0, "back"], [3, 1, "gave_up"], [1, 0, "back"]];
  assert.deepStrictEqual(replay.ordered({ wave: "0.1", algorithm: "Echo", units: 4, links: [[0, 1], [0, 2], [1, 3], [2, 3]], got }), got);
});

test("a wave has the network of its time", () => {
  const unit = (id, alive) => [name(id), 8000 + id, 1, 0, alive, 0];
  const now = { units: [unit(0, 1), unit(1, 0), unit(2, 0), unit(3, 1)], links: [[0, 1, 1], [0, 2, 1], [1, 3, 0]] };
  const then = replay.network_then(now, { of: 3, dead: [2], cut: [[0, 2]] });
  assert.deepStrictEqual(then, { units: [unit(0, 1), unit(1, 1), unit(2, 0)], links: [[0, 1, 0], [0, 2, 1]] });
});

test("a wave over a large grid is put in order at once", () => {
  const links = [...Array(2450).keys()].flatMap((at) => [...(at % 50 < 49 ? [[at, at + 1]] : []), ...(at < 2400 ? [[at, at + 50]] : [])]);
  const state = replay.start({ wave: "0.1", algorithm: "Echo", units: 2450, links, got: [] });
  const got = [];
  for (let at = 0; at < state.sent.length; at += 1) {
    const { from, to, kind } = state.sent[at];
    got.push([from, to, kind]);
    replay.receive(state, got[at]);
  }
  const wave = { ...state.wave, got: [...got].sort((a, b) => (a[1] % 4) - (b[1] % 4)) };
  assert.strictEqual(replay.ordered(wave).length, 2 * links.length);
});

test("two sentences say what the algorithm does", () => {
  const wave = recorded("Echo", 5, [[0, 2], [2, 3], [2, 4], [0, 1]]);
  wave.got = replay.ordered(wave);
  const said = wave.got.map((_, step) => words.now(replay.at(wave, step + 1), name));
  assert.deepStrictEqual(said[0], [
    "unit-3 has heard from unit-1 for the first time: unit-1 becomes its parent, and it asks unit-4 and unit-5.",
    "It answers unit-1 when it has heard from all of them.",
  ]);
  assert.match(said[said.length - 1][1], /decides: 5 units took part/);
});

test("a wave goes into an address and comes back; others' are refused", () => {
  const wave = recorded("Echo", 4, SQUARE);
  const back = replay.read("0.1", replay.write(wave), 4, SQUARE);
  assert.deepStrictEqual(replay.ordered(back).map(([a, b]) => [a, b]), replay.ordered(wave).map(([a, b]) => [a, b]));
  for (const [id, text] of [["0.1", "Echo:0-2"], ["9.1", "Echo:0-1"], ["0.1", "Echo:<b>"], ["0.1", ""]]) {
    assert.strictEqual(replay.read(id, text, 4, SQUARE), null, text);
  }
});
