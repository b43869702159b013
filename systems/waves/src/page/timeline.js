// The state of the network at any moment that the page has seen: live events are kept, and applied again to the state that
// was there before them.
"use strict";

const timeline = (() => {
  /** The most updates that are kept. Older ones are applied to the state at the start. */
  const LOG_MAX = 12000;
  /** After so many updates the state is copied, so that a position can be shown without applying all before it. */
  const COPY_EVERY = 200;
  const REPORTS_MAX = 64;
  const PROPERTIES = ["termination", "decision", "dependence", "bound"];

  const is_broken = (report) => PROPERTIES.some((name) => report[name] === "broken");

  /** Waves that balance come by themselves every few seconds: they do not take the place of one that was started. */
  const is_periodic = (report) => report.purpose === "Rebalance";

  /** The process of a unit that was revived numbers its waves from the beginning. */
  const is_same = (a, b) => a.wave === b.wave && a.took_us === b.took_us;

  const copied = (state) => ({
    load: state.load.slice(), alive: state.alive.slice(), cpu: state.cpu.slice(), ports: state.ports.slice(),
    names: state.names.slice(), links: state.links.map((link) => link.slice()), reports: state.reports.slice(),
    over: state.over, broken: state.broken,
  });

  /** The state that the service's answer to `/state` has. */
  function begin(answer) {
    return {
      load: answer.units.map((unit) => unit[3]), alive: answer.units.map((unit) => unit[4]),
      cpu: answer.units.map((unit) => unit[2]), ports: answer.units.map((unit) => unit[1]),
      names: answer.units.map((unit) => unit[0]), links: answer.links.map((link) => link.slice()),
      reports: answer.reports.slice(), over: answer.reports.length, broken: answer.reports.filter(is_broken).length,
    };
  }

  /** An update may tell what the service's answer had already: units and waves that are there are not added again. */
  function apply(state, update) {
    if (update.sync) Object.assign(state, copied(update.sync));
    for (const [unit, tasks] of update.loads || []) state.load[unit] = tasks;
    for (const note of update.notes || []) {
      const link = (a, b) => state.links.find((each) => (each[0] === a && each[1] === b) || (each[0] === b && each[1] === a));
      if (note.what === "kill") { state.alive[note.unit] = 0; state.load[note.unit] = 0; }
      if (note.what === "revive") state.alive[note.unit] = 1;
      if (note.what === "cut" && link(note.a, note.b)) link(note.a, note.b)[2] = 1;
      if (note.what === "heal" && link(note.a, note.b)) link(note.a, note.b)[2] = 0;
      if (note.what === "add" && !state.ports.includes(note.port)) {
        const unit = state.load.length;
        state.load.push(0); state.alive.push(1); state.cpu.push(note.cpu);
        state.ports.push(note.port); state.names.push(note.name);
        for (const other of note.linked_to) state.links.push([other, unit, 0]);
      }
      if (note.what === "report" && !state.reports.some((report) => is_same(report, note.report))) {
        state.reports.push(note.report);
        const similar = state.reports.filter((report) => is_periodic(report) === is_periodic(note.report));
        if (similar.length > REPORTS_MAX) state.reports.splice(state.reports.indexOf(similar[0]), 1);
        state.over += 1;
        state.broken += is_broken(note.report) ? 1 : 0;
      }
    }
  }

  /** Tasks a processor, highest above lowest. */
  function discrepancy(state) {
    let [least, most] = [Infinity, 0];
    state.load.forEach((tasks, unit) => {
      if (!state.alive[unit]) return;
      const height = tasks / state.cpu[unit];
      least = Math.min(least, height);
      most = Math.max(most, height);
    });
    return Number.isFinite(least) ? most - least : 0;
  }

  /** Keeps updates. A position is the number of updates before it, since the page was opened. */
  function keep(answer) {
    let base = begin(answer);
    let log = [];
    let copies = [];
    let gone = 0;
    function at(position) {
      const count = Math.max(0, position - gone);
      let from = 0;
      let state = base;
      for (const copy of copies) if (copy.count <= count && copy.count >= from) [from, state] = [copy.count, copy.state];
      const made = copied(state);
      log.slice(from, count).forEach((update) => apply(made, update));
      return made;
    }
    function push(update) {
      log.push(update);
      if (log.length % COPY_EVERY === 0) copies.push({ count: log.length, state: at(gone + log.length) });
      if (log.length <= LOG_MAX) return;
      base = at(gone + COPY_EVERY);
      log = log.slice(COPY_EVERY);
      gone += COPY_EVERY;
      copies = copies.map((copy) => ({ count: copy.count - COPY_EVERY, state: copy.state })).filter((copy) => copy.count > 0);
    }
    return { push, at, first: () => gone, end: () => gone + log.length, update: (position) => log[position - gone - 1] };
  }

  return { keep, begin, apply, copied, discrepancy, is_periodic, PROPERTIES };
})();

if (typeof module !== "undefined") module.exports = timeline;
