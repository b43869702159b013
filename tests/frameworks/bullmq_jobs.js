// BullMQ, whose scripts use undeclared keys, cmsgpack and cjson. With the argument `hang`, this file runs a worker that
// never finishes its job.
"use strict";

const assert = require("node:assert/strict");
const { FlowProducer, Queue, QueueEvents, Worker } = require("bullmq");
const { numbers, shared: connection } = require("../dht/node/_tests.js");
const { WAIT_MS_MAX, nextEvent, runAndExit, startChild, waitUntil } = require("./harness.js");

// By default, the job of a dead worker is recovered after 30 to 60 seconds.
const QUICK_RECOVERY = { connection, lockDuration: 3000, stalledInterval: 1000, maxStalledCount: 100 };

const processors = {
  square: (job) => job.data.number ** 2,
  total: async (job) => Object.values(await job.getChildrenValues()).reduce((sum, value) => sum + value),
  failTwice: (job) => {
    if (job.attemptsMade < 2) throw new Error("the first two attempts fail");
    return "retried";
  },
};

// Calls `test` with a queue, and with a function that waits for the result of a job.
async function withQueue(name, test) {
  const queue = new Queue(name, { connection });
  const events = new QueueEvents(name, { connection, lastEventId: "0" });
  await test(queue, (job) => job.waitUntilFinished(events, WAIT_MS_MAX));
  await Promise.all([queue.close(), events.close()]);
}

async function withWorker(name, test) {
  const worker = new Worker(name, async (job) => processors[job.name](job), { connection, concurrency: 4 });
  await withQueue(name, test);
  await worker.close();
}

const tests = {
  test_jobs_return_results: () =>
    withWorker("plain", async (queue, result) => {
      const jobs = await queue.addBulk(numbers(50).map((number) => ({ name: "square", data: { number }, opts: { priority: number % 3 } })));
      const squares = numbers(50).map((number) => number ** 2);
      for (const [number, job] of jobs.entries()) assert.equal(await result(job), squares[number]);
      assert.equal(await queue.getCompletedCount(), 50);
    }),

  test_delayed_job_does_not_run_early: () =>
    withWorker("delays", async (queue, result) => {
      const job = await queue.add("square", { number: 3 }, { delay: 1000 });
      assert.equal(await result(job), 9);
      assert((await queue.getJob(job.id)).processedOn >= job.timestamp + 1000);
    }),

  test_scheduler_repeats_a_job: () =>
    withWorker("repeats", async (queue) => {
      await queue.upsertJobScheduler("tick", { every: 200, limit: 3 }, { name: "square", data: { number: 1 } });
      await waitUntil(async () => (await queue.getCompletedCount()) === 3);
    }),

  test_failed_job_is_retried_until_its_attempts_run_out: () =>
    withWorker("retries", async (queue, result) => {
      const backoff = { type: "exponential", delay: 100 };
      assert.equal(await result(await queue.add("failTwice", {}, { attempts: 3, backoff })), "retried");
      await assert.rejects(result(await queue.add("failTwice", {}, { attempts: 2, backoff })), /two attempts fail/);
    }),

  test_parent_of_flow_receives_results_of_children: () =>
    withWorker("parents", (_parents, result) =>
      withWorker("children", async () => {
        const producer = new FlowProducer({ connection });
        const children = numbers(5).map((number) => ({ name: "square", queueName: "children", data: { number } }));
        const flow = await producer.add({ name: "total", queueName: "parents", children });
        assert.equal(await result(flow.job), 30);
        await producer.close();
      }),
    ),

  test_job_of_killed_worker_is_recovered: () =>
    withQueue("kills", async (queue, result) => {
      const job = await queue.add("hang", {});
      const child = startChild("hang");
      await nextEvent(child, "message");
      child.kill("SIGKILL");
      const worker = new Worker("kills", async () => "recovered", QUICK_RECOVERY);
      assert.equal(await result(job), "recovered");
      await worker.close();
    }),
};

if (process.argv[2] === "hang") {
  new Worker("kills", () => new Promise(() => process.send("started")), QUICK_RECOVERY);
} else {
  runAndExit(tests);
}
