// Run by test_tls.py with a mode, the authority's certificate and a TLS port. ioredis must be able to use the addresses that it discovers.
"use strict";

const assert = require("node:assert");
const { readFileSync } = require("node:fs");
const Redis = require("ioredis");

const [mode, ca, port] = process.argv.slice(2);
const tls = { ca: readFileSync(ca) };
const node = { host: "localhost", port: Number(port) };

function connect() {
  if (mode === "sentinel") {
    return [new Redis({ sentinels: [node], name: "mymaster", tls, sentinelTLS: tls, enableTLSForSentinelMode: true })];
  }
  const cluster = new Redis.Cluster([node], { redisOptions: { tls: { ...tls, servername: node.host } } });
  return [cluster, new Redis(`rediss://localhost:${port}`, { tls })];
}

async function main() {
  for (const client of connect()) {
    for (const key of "abcdefgh") {
      assert.equal(await client.set(key, mode), "OK");
      assert.equal(await client.get(key), mode);
    }
  }
  process.exit(0);
}

main();
