// What programs do with NATS' client: node clients.js ADDRESS…, of nodes of one cluster. Then it counts what comes on
// `ticks`, and says each number, until its input ends: servers may go meanwhile.

import assert from "node:assert/strict";
import { connect, headers, nanos } from "@nats-io/transport-node";

const addresses = process.argv.slice(2);
const text = new TextDecoder();

/** What a subscription gets until it has so many. */
async function take(subscription, count) {
  const found = [];
  if (count === 0) return found;
  for await (const message of subscription) {
    found.push(message);
    if (found.length === count) break;
  }
  return found;
}

async function subjects(here, there) {
  const all = here.subscribe("shop.*.created", { max: 3 });
  const below = new Promise((resolve) => {
    there.subscribe("shop.>", { callback: (error, { subject }) => subject !== "shop.warm.up" && resolve(subject) });
  });
  await Promise.all([here.flush(), there.flush()]);
  await heard(here, there, "shop.warm.up");
  for (const subject of ["shop.1.created", "shop.2.created", "shop.2.gone", "shop.3.created"]) here.publish(subject, subject);
  const found = (await take(all, 3)).map((message) => message.string());
  assert.deepEqual(found, ["shop.1.created", "shop.2.created", "shop.3.created"]);
  assert.equal(await below, "shop.1.created");
}

/** Other nodes hear of a subscription a moment later: waits until a message goes through. */
async function heard(from, to, subject) {
  const waiting = to.subscribe(subject, { max: 1 });
  const beat = setInterval(() => from.publish(subject), 20);
  await take(waiting, 1);
  clearInterval(beat);
}

async function queues(here, there) {
  const got = { here: 0, there: 0 };
  const seen = new Set();
  for (const [name, client] of Object.entries({ here, there })) {
    client.subscribe("jobs", {
      queue: "workers",
      callback: (error, message) => {
        got[name]++;
        seen.add(message.string());
        message.respond("done");
      },
    });
  }
  await Promise.all([here.flush(), there.flush()]);
  for (let job = 0; job < 50; job++) {
    const answer = await here.request("jobs", String(job), { timeout: 10000 });
    assert.equal(answer.string(), "done");
  }
  assert.equal(seen.size, 50);
  assert.equal(got.here + got.there, 50);
}

async function requests(here, there) {
  await assert.rejects(here.request("nobody.there", "", { timeout: 10000 }), (error) => {
    assert.match(`${error.name} ${error.cause?.name}`, /NoResponders/);
    return true;
  });
  const service = there.subscribe("time.>", {
    callback: (error, message) => {
      const answer = headers();
      answer.append("Node", "there");
      answer.append("Twice", "a");
      answer.append("Twice", "b");
      message.respond(`${message.subject} ${message.headers?.get("Trace")}`, { headers: answer });
    },
  });
  await there.flush();
  await heard(here, there, "time.warm");
  const trace = headers();
  trace.set("Trace", "7");
  const answer = await here.request("time.now", "", { headers: trace, timeout: 10000 });
  assert.equal(answer.string(), "time.now 7");
  assert.equal(answer.headers.get("Node"), "there");
  assert.deepEqual(answer.headers.values("Twice"), ["a", "b"]);
  service.unsubscribe();
}

async function bytes(here) {
  const data = new Uint8Array(here.info.max_payload).map((_, at) => at % 251);
  const got = here.subscribe("bytes", { max: 1 });
  here.publish("bytes", data);
  const [message] = await take(got, 1);
  assert.deepEqual(message.data, data);
  assert.throws(() => here.publish("bytes", new Uint8Array(data.length + 1)));
}

async function echoes() {
  const silent = await connect({ servers: addresses[0], noEcho: true });
  let count = 0;
  silent.subscribe("echo", { callback: () => count++ });
  const other = await connect({ servers: addresses[0] });
  const heardIt = other.subscribe("echo", { max: 1 });
  await other.flush();
  silent.publish("echo", "mine");
  assert.equal(text.decode((await take(heardIt, 1))[0].data), "mine");
  await silent.flush();
  assert.equal(count, 0);
  await Promise.all([silent.drain(), other.drain()]);
}

const here = await connect({ servers: addresses[0], reconnectTimeWait: 100, maxReconnectAttempts: -1 });
const there = await connect({ servers: addresses.at(-1) });
for (const does of [subjects, queues, requests]) {
  await does(here, there);
  console.log(`ok ${does.name}`);
}
await bytes(here);
await echoes();
console.log("ok bytes and echoes");
assert.ok((await here.rtt()) < nanos(10000));
await there.drain();

let count = 0;
here.subscribe("ticks", {
  callback: (error, message) => {
    count++;
    console.log(`tick ${message.string()}`);
  },
});
await here.flush();
// By these it finds another node when its own is gone.
while (here.info.connect_urls?.length !== 2) await new Promise((done) => setTimeout(done, 50));
console.log("listening");
process.stdin.on("end", async () => {
  await here.drain();
  console.log(`heard ${count}`);
  process.exit(0);
});
process.stdin.resume();
