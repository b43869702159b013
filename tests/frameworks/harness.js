// Helpers for the framework tests in Node: child processes, and waiting for an outcome.
"use strict";

const assert = require("node:assert/strict");
const { fork } = require("node:child_process");
const { once } = require("node:events");
const { setTimeout: sleep } = require("node:timers/promises");

// The deadline for any single outcome. Only a failing test waits this long.
const WAIT_MS_MAX = 90_000;
const POLL_MS = 100;

exports.WAIT_MS_MAX = WAIT_MS_MAX;

exports.waitUntil = async (condition) => {
  const deadline = Date.now() + WAIT_MS_MAX;
  while (!(await condition())) {
    assert(Date.now() < deadline, `still false after ${WAIT_MS_MAX} ms: ${condition}`);
    await sleep(POLL_MS);
  }
};

// Resolves to the first argument of the emitter's next event with this name.
exports.nextEvent = async (emitter, name) => (await once(emitter, name, { signal: AbortSignal.timeout(WAIT_MS_MAX) }))[0];

// Runs the main script again, with the given arguments. The child does not outlive this process.
exports.startChild = (...words) => {
  const child = fork(require.main.filename, words);
  process.on("exit", () => child.kill("SIGKILL"));
  return child;
};

// Runs the test that $TEST names and exits, even if the test has left connections open. Node exits with status 1 if it fails.
exports.runAndExit = (tests) => tests[process.env.TEST]().then(() => process.exit());
