// Submits jobs to BullMQ and runs them: `bullmq_client.js PORT COUNT`. `run_jobs` in loads.py describes the output.
"use strict";

const { once } = require("node:events");
const { Queue, Worker } = require("bullmq");

const CONCURRENCY = 50;

/** @param {Queue} queue @param {Worker} worker @param {number} count */
async function runJobs(queue, worker, count) {
  let submitted = 0;
  let completed = 0;
  worker.removeAllListeners("completed").on("completed", () => {
    if (++completed === count) worker.emit("finished");
  });
  const submit = async () => {
    while (submitted < count) await queue.add("square", { number: submitted++ });
  };
  await Promise.all([once(worker, "finished"), ...Array.from({ length: CONCURRENCY }, submit)]);
}

/** @param {number} port @param {number} count */
async function main(port, count) {
  const connection = { host: "127.0.0.1", port };
  const queue = new Queue("rate", { connection });
  const worker = new Worker("rate", async (job) => job.data.number ** 2, { connection, concurrency: CONCURRENCY });
  await runJobs(queue, worker, Math.ceil(count / 3));
  console.log("ready");
  await once(process.stdin, "data");
  const start = performance.now();
  await runJobs(queue, worker, count);
  console.log(String((performance.now() - start) / 1000));
}

main(Number(process.argv[2]), Number(process.argv[3]));
