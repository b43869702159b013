// The Node library redis, plain and in its cluster form, unmodified.
"use strict";

const assert = require("node:assert/strict");
const { createClient, createCluster } = require("redis");
const { cores, numbers, run, shared } = require("./_tests");

const url = (database) => `redis://${shared.host}:${shared.port}/${database}`;
const socket = { reconnectStrategy: false };

async function using(client, use) {
  client.on("error", () => {});
  await client.connect();
  try {
    await use(client);
  } finally {
    client.destroy();
  }
}

const tests = {
  async "strings and expiry, in both versions of the protocol"() {
    for (const RESP of [2, 3]) {
      await using(createClient({ url: url(0), socket, RESP, name: "tester" }), async (r) => {
        assert.equal(await r.clientGetName(), "tester");
        assert.equal(await r.set("k", "v", { expiration: { type: "EX", value: 100 } }), "OK");
        assert.equal(await r.set("k", "w", { condition: "NX" }), null);
        assert.ok((await r.ttl("k")) > 0);
        assert.equal(await r.incrBy("n", 41), 41);
        assert.deepEqual(await r.mGet(["k", "n", "missing"]), ["v", "41", null]);
        assert.equal(await r.del(["k", "n"]), 2);
        await assert.rejects(r.sendCommand(["NOSUCH"]), /ERR unknown command/);
      });
    }
  },

  async "a database of one's own"() {
    await using(createClient({ url: url(3), socket }), async (r) => {
      await r.mSet(Object.fromEntries(numbers(300).map((number) => [`key:${number}`, String(number)])));
      const found = new Set();
      for await (const keys of r.scanIterator({ MATCH: "key:*", COUNT: 50 })) keys.forEach((key) => found.add(key));
      assert.equal(found.size, 300);
      await r.select(4);
      assert.equal(await r.dbSize(), 0);
      await r.select(3);
      assert.equal(await r.flushDb(), "OK");
    });
  },

  async "what is asked in one turn is sent together, and so is a pipeline"() {
    await using(createClient({ url: url(0), socket }), async (r) => {
      const answers = await Promise.all(numbers(1000).map((number) => r.set(`p${number}`, number.toString())));
      assert.deepEqual(answers, numbers(1000).map(() => "OK"));
      assert.deepEqual(await r.multi().incr("p1").get("p2").execAsPipeline(), [2, "2"]);
    });
  },

  async "the cluster is found and every key with it"() {
    await using(createCluster({ rootNodes: [{ url: url(0) }], defaults: { socket } }), async (r) => {
      await Promise.all(numbers(1000).map((number) => r.set(`c${number}`, number.toString())));
      const values = await Promise.all(numbers(1000).map((number) => r.get(`c${number}`)));
      assert.deepEqual(values, numbers(1000).map(String));
      const found = r.masters.map((node) => node.address);
      assert.deepEqual(found.sort(), cores.map((core) => `${core.host}:${core.port}`).sort());
    });
  },
};

run(tests);
