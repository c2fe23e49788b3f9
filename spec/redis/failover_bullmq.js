// A BullMQ producer and worker. A job is done when its completion event arrives.
import { Queue, QueueEvents, Worker } from "bullmq";

import { connect, logError, produce } from "./failover.js";

const name = "{jobs}";
const connection = connect();

// A job whose delivery was lost counts as stalled, by default only after 30 s.
const recovery = { lockDuration: 2000, stalledInterval: 1000, maxStalledCount: 100, runRetryDelay: 100 };
new Worker(name, async (job) => job.data.n, { connection, concurrency: 4, ...recovery }).on("error", logError);

new QueueEvents(name, { connection, lastEventId: "0" })
  .on("completed", ({ returnvalue }) => console.log(`done ${returnvalue}`))
  .on("error", logError);

const queue = new Queue(name, { connection }).on("error", logError);
await produce((n) => queue.add("job", { n }, { attempts: 3, delay: n % 5 === 0 ? 200 : 0 }));
