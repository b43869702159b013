// Run by test_sentinel_clients.py with the password and the nodes' addresses, whose hosts differ. ioredis and node-redis must follow a
// transfer of the leadership.
"use strict";

const assert = require("node:assert");
const { setTimeout: sleep } = require("node:timers/promises");
const Redis = require("ioredis");
const { createSentinel } = require("redis");

const [password, ...addresses] = process.argv.slice(2);
const sentinels = addresses.map((address) => address.split(":")).map(([host, port]) => ({ host, port: Number(port) }));

async function main() {
  const ioredis = new Redis({ sentinels, name: "mymaster", password, failoverDetector: true });
  const nodeRedis = createSentinel({ sentinelRootNodes: [...sentinels], name: "mymaster", nodeClientOptions: { password } });
  // Both libraries report the connections that they lose during the transfer.
  for (const client of [ioredis, nodeRedis]) client.on("error", () => {});
  await nodeRedis.connect();
  const before = nodeRedis.getMasterNode().host;
  assert.equal(await ioredis.incr("from-node"), 1);
  assert.equal(ioredis.stream.remoteAddress, before);

  const follower = new Redis({ ...sentinels.find(({ host }) => host !== before), password });
  assert.equal(await follower.call("SENTINEL", "FAILOVER", "mymaster"), "OK");
  const hasFollowed = (host) => host !== before && ioredis.stream.remoteAddress === host;
  while (!hasFollowed(nodeRedis.getMasterNode()?.host)) await sleep(20);
  assert.equal(await ioredis.incr("from-node"), 2);
  assert.equal(await nodeRedis.incr("from-node"), 3);
  process.exit(0);
}

main();
