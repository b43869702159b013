// What the clients in Node share: the server that external.py has started, and a runner for plain functions.
"use strict";

const addresses = (text) =>
  text.split(",").map((each) => ({ host: each.replace(/:\d+$/, ""), port: Number(each.split(":").pop()) }));

exports.shared = addresses(process.env.RESP)[0];
exports.cores = addresses(process.env.CORES);
exports.numbers = (count) => Array.from({ length: count }, (_, number) => number);

// Runs each function by its name; the process ends with status 1 when one failed.
exports.run = async (tests) => {
  let failed = 0;
  for (const [name, test] of Object.entries(tests)) {
    try {
      await test();
      console.log(`  ${name}: held`);
    } catch (error) {
      failed += 1;
      const last = error.lastNodeError ? ` (${error.lastNodeError.message})` : "";
      console.log(`  ${name}: FAILED\n${error.stack}${last}`);
    }
  }
  console.log(`  ${Object.keys(tests).length - failed} held, ${failed} failed`);
  process.exitCode = failed ? 1 : 0;
};
