// Express with its sessions in a Redis: express-session and connect-redis, unmodified, asked over HTTP.
"use strict";

const assert = require("node:assert/strict");
const { once } = require("node:events");
// The package's name resolves only for `import`, which ignores NODE_PATH.
const { RedisStore } = require(`${process.env.NODE_PATH}/connect-redis`);
const express = require("express");
const session = require("express-session");
const { createClient } = require("redis");
const { run, shared } = require("./_tests");

function site(store) {
  const app = express();
  app.use(session({ store, secret: "not one", resave: false, saveUninitialized: false, cookie: { maxAge: 60_000 } }));
  app.get("/visit", (request, response) => {
    request.session.visits = (request.session.visits ?? 0) + 1;
    response.json(request.session.visits);
  });
  app.get("/look", (request, response) => response.json(request.session.visits ?? null));
  app.get("/leave", (request, response) => request.session.destroy(() => response.json(null)));
  return app.listen(0, "127.0.0.1");
}

// A browser with its cookie.
function browser(server) {
  let cookie = "";
  return async (path) => {
    const response = await fetch(`http://127.0.0.1:${server.address().port}${path}`, { headers: { cookie } });
    cookie = response.headers.get("set-cookie")?.split(";")[0] ?? cookie;
    return response.json();
  };
}

run({
  async "sessions last, are apart, and end"() {
    const client = createClient({ url: `redis://${shared.host}:${shared.port}/6`, socket: { reconnectStrategy: false } });
    client.on("error", () => {});
    await client.connect();
    const store = new RedisStore({ client, prefix: "shop:" });
    const server = site(store);
    await once(server, "listening");
    try {
      const [one, other] = [browser(server), browser(server)];
      assert.deepEqual([await one("/visit"), await one("/visit"), await other("/visit")], [1, 2, 1]);
      assert.equal(await one("/look"), 2);
      assert.equal(await store.length(), 2);
      assert.deepEqual((await store.all()).map((each) => each.visits).sort(), [1, 2]);
      const ids = await store.ids();
      assert.ok((await client.ttl(`shop:${ids[0]}`)) > 50);
      await one("/leave");
      assert.deepEqual([await one("/look"), await other("/look"), await store.length()], [null, 1, 1]);
      await store.clear();
      assert.equal(await other("/look"), null);
    } finally {
      server.close();
      server.closeAllConnections();
      client.destroy();
    }
  },
});
