// Run by history.py. Sends the commands of each input line through the cluster client of ioredis, and prints their replies, or
// null after an error. Several commands form a transaction.
"use strict";

const readline = require("node:readline");
const timers = require("node:timers/promises");
const Redis = require("ioredis");

const { nodes, resends, timeoutMs } = JSON.parse(process.argv[2]);
// Without resending, a closed connection no longer refreshes the slots, so a timer must do that.
const atMostOnce = { retryDelayOnFailover: 0, slotsRefreshInterval: 500 };
const cluster = new Redis.Cluster(nodes, {
  ...(resends ? {} : atMostOnce),
  redisOptions: { commandTimeout: timeoutMs, autoResendUnfulfilledCommands: resends },
});
cluster.on("error", () => {});

/**
 * @param {string[][]} commands
 * @returns {Promise<unknown[] | null>}
 */
async function execute(commands) {
  if (commands.length === 1) {
    return [await cluster.call(...commands[0])];
  }
  const results = await cluster.multi(commands).exec();
  return results.some(([error]) => error) ? null : results.map(([, reply]) => reply);
}

/** @returns {Promise<void>} */
async function main() {
  for await (const line of readline.createInterface({ input: process.stdin })) {
    // A command that waits for a connection has no timeout of its own.
    const timeout = timers.setTimeout(2 * timeoutMs, null);
    console.log(JSON.stringify(await Promise.race([execute(JSON.parse(line)).catch(() => null), timeout])));
  }
  process.exit(0);
}

main();
