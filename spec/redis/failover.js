// Shared by the Node.js programs that spec/support/redis_failover.lua runs.
import { setTimeout as sleep } from "node:timers/promises";

import Redis from "ioredis";

const setup = process.argv[2];
const nodes = process.argv[3].split(",").map((address) => {
  const [host, port] = address.split(":");
  return { host, port: Number(port) };
});

export const logError = (error) => console.error(error.message);

export function connect() {
  const redisOptions = { maxRetriesPerRequest: null };
  if (setup === "cluster") return new Redis.Cluster(nodes, { redisOptions }).on("error", logError);
  const server = setup === "sentinel" ? { sentinels: nodes, name: "mymaster" } : nodes[0];
  return new Redis({ ...server, ...redisOptions }).on("error", logError);
}

export async function produce(submit) {
  for (let n = 1; ; n++) {
    await submit(n).then(() => console.log(`acked ${n}`), logError);
    await sleep(10);
  }
}
