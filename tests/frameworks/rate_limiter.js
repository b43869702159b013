// rate-limiter-flexible in front of an HTTP handler.
"use strict";

const assert = require("node:assert/strict");
const { createServer } = require("node:http");
const Redis = require("ioredis");
const { RateLimiterRedis, RateLimiterRes } = require("rate-limiter-flexible");
const { numbers, shared } = require("../dht/node/_tests.js");
const { nextEvent, runAndExit, waitUntil } = require("./harness.js");

const POINTS = 25;

const newLimiter = (duration) => new RateLimiterRedis({ storeClient: new Redis(shared), points: POINTS, duration });

async function startReplica() {
  const limiter = newLimiter(3600);
  const server = createServer(async (request, response) => {
    response.statusCode = await limiter.consume(request.url).then(
      () => 200,
      (refusal) => (refusal instanceof RateLimiterRes ? 429 : 500),
    );
    response.end();
  });
  await nextEvent(server.listen(0, "127.0.0.1"), "listening");
  return `http://127.0.0.1:${server.address().port}/`;
}

runAndExit({
  async test_replicas_share_a_limit() {
    const urls = await Promise.all(numbers(4).map(startReplica));
    const responses = await Promise.all(numbers(100).map((number) => fetch(urls[number % urls.length])));
    const statuses = responses.map((response) => response.status).sort();
    assert.deepEqual(statuses, numbers(100).map((number) => (number < POINTS ? 200 : 429)));
  },

  async test_points_return_after_the_duration() {
    const limiter = newLimiter(1);
    await assert.rejects(limiter.consume("user", POINTS + 1), RateLimiterRes);
    await waitUntil(async () => (await limiter.get("user")) === null);
    assert.equal((await limiter.consume("user")).remainingPoints, POINTS - 1);
  },
});
