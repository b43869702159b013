// Run by test_shard_clients.py with a node's host and port. The cluster clients of ioredis and node-redis must reach every shard.
"use strict";

const assert = require("node:assert");
const Redis = require("ioredis");
const { createCluster } = require("redis");

const [host, port] = process.argv.slice(2);

/** @returns {Promise<void>} */
async function main() {
  const ioredis = new Redis.Cluster([{ host, port: Number(port) }]);
  const nodeRedis = createCluster({ rootNodes: [{ url: `redis://${host}:${port}` }], useReplicas: true });
  await nodeRedis.connect();
  for (let number = 0; number < 10; number++) {
    const key = `node:${port}:${number}`;
    assert.deepEqual(await ioredis.multi().set(key, 1).incr(key).exec(), [[null, "OK"], [null, 2]]);
    assert.equal(await nodeRedis.incr(key), 3);
    const message = await new Promise((resolve, reject) => {
      nodeRedis.sSubscribe(key, resolve).then(() => ioredis.spublish(key, "hello")).catch(reject);
    });
    assert.equal(message, "hello");
  }
  assert.equal(ioredis.nodes("master").length, 2);
  assert.equal(nodeRedis.replicas.length, 2);
  process.exit(0);
}

main();
