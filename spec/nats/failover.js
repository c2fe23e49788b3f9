// The workload that spec/support/nats_failover.lua describes, with the JavaScript client.
import { setTimeout as sleep } from "node:timers/promises";

import { jetstream } from "@nats-io/jetstream";
import { Kvm } from "@nats-io/kv";
import { Objm } from "@nats-io/obj";
import { connect, nanos, wsconnect } from "@nats-io/transport-node";

const [step, url, ...objects] = process.argv.slice(2);
const client = await (url.startsWith("ws") ? wsconnect : connect)({
  servers: url, maxReconnectAttempts: -1, reconnectTimeWait: 200,
});
const js = jetstream(client, { timeout: 60000 });
const content = (name) => Buffer.from(`${name},`.repeat(1000));

async function create() {
  const manager = await js.jetstreamManager();
  await manager.streams.add({ name: "JOBS", subjects: ["jobs"], retention: "workqueue", num_replicas: 3 });
  await manager.consumers.add("JOBS", { durable_name: "workers", ack_policy: "explicit", ack_wait: nanos(2000) });
  await new Kvm(js).create("items", { replicas: 3, history: 5 });
  await new Objm(js).create("files", { replicas: 3 });
}

async function forEach(events, handle) {
  for await (const event of events) handle(event);
  throw new Error("a subscription has ended");
}

async function submit(items, files, name) {
  await js.publish("jobs", name);
  console.log(`acked ${name}`);
  await items.put(`kept.${name}`, name);
  console.log(`put ${name}`);
  await items.delete(`gone.${name}`);
  console.log(`deleted ${name}`);
  await files.putBlob({ name, options: { max_chunk_size: 1500 } }, content(name));
  console.log(`stored ${name}`);
}

async function work() {
  const items = await new Kvm(js).open("items");
  const files = await new Objm(js).open("files");
  const workers = await js.consumers.get("JOBS", "workers");
  forEach(client.status(), ({ type }) => type === "ldm" && console.log("lame duck"));
  forEach(await workers.consume(), (job) => {
    console.log(`done ${job.string()}`);
    job.ack();
  });
  forEach(await items.watch(), (entry) => {
    console.log(entry.operation === "PUT" ? `saw_value ${entry.string()}` : `saw_marker ${entry.key.split(".")[1]}`);
  });
  for (let n = 1; ; n++) {
    // A request to a killed node gets no response, so the next item does not wait for its timeout.
    await Promise.race([submit(items, files, `${n}`).catch((error) => console.error(`${n}: ${error}`)), sleep(1000)]);
    await sleep(20);
  }
}

async function read() {
  const items = await new Kvm(js).open("items");
  const files = await new Objm(js).open("files");
  const keys = [];
  for await (const key of await items.keys()) keys.push(key);
  for (const key of keys) {
    const value = (await items.get(key)).string();
    if (key === `kept.${value}`) console.log(`key ${value}`);
  }
  for (const name of objects) {
    if (content(name).equals(await files.getBlob(name))) console.log(`object ${name}`);
  }
}

await { create, work, read }[step]();
await client.close();
