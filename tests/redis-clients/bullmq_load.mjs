// The BullMQ application of check_faults.py, with a producer and a worker on each node.
//
// Each line of input is a number of jobs to add, and each line of output is the number of a job that ran. At the end of
// the input, the program waits until every job is complete.
import assert from "node:assert/strict";
import { createInterface } from "node:readline";
import { setTimeout as sleep } from "node:timers/promises";
import { Queue, Worker } from "bullmq";

const BATCH = 100;
const report = (error) => console.error(error.message);

async function retry(request) {
  for (;;) {
    try {
      return await request();
    } catch (error) {
      report(error);
      await sleep(200);
    }
  }
}

async function run(job) {
  // Keeps the rate under 1,000 jobs a second, so that the backlog outlasts a fault on a fast host too.
  await sleep(100);
  console.log(`${job.data.number}`);
}

const nodes = process.env.REDIS_URLS.split(" ").map((url) => ({ connection: { url } }));
const queues = nodes.map((node) => new Queue("faults", node).on("error", report));
const workers = nodes.map((node) => new Worker("faults", run, { ...node, concurrency: 32 }).on("error", report));

let added = 0;
for await (const line of createInterface({ input: process.stdin })) {
  for (const end = added + Number(line); added < end; added += BATCH) {
    // Fixed ids make it safe to repeat a batch whose outcome is unknown.
    const numbers = Array.from({ length: BATCH }, (_, index) => added + index);
    const jobs = numbers.map((number) => ({ name: "job", data: { number }, opts: { jobId: `job-${number}` } }));
    await retry(() => queues[(added / BATCH) % queues.length].addBulk(jobs));
  }
}

const [queue] = queues;
while ((await retry(() => queue.getJobCountByTypes("waiting", "active"))) > 0) await sleep(200);
const failures = (await queue.getFailed()).map((job) => `${job.id}: ${job.failedReason}`);
assert.deepEqual(failures, []);
assert.equal(await queue.getCompletedCount(), added);
await Promise.all([...workers, ...queues].map((client) => client.close()));
