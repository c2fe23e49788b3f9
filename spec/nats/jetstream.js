// What programs do with JetStream and its buckets: node jetstream.js ADDRESS…, of nodes of one cluster. It says each
// thing that it has done. With `failover` before the addresses it publishes, consumes and watches until its input
// ends, and then sees that nothing is missing: servers may go meanwhile.

import assert from "node:assert/strict";
import { setTimeout as sleep } from "node:timers/promises";
import { jetstream, jetstreamManager } from "@nats-io/jetstream";
import { startFastIngest } from "@nats-io/jetstream/internal";
import { Kvm } from "@nats-io/kv";
import { Objm } from "@nats-io/obj";
import { connect, headers, nanos } from "@nats-io/transport-node";

const PATIENT = { timeout: 20000 };

/** @param {string} address */
async function open(address) {
  const connection = await connect({ servers: address, reconnectTimeWait: 100, maxReconnectAttempts: -1 });
  const js = jetstream(connection, PATIENT);
  const { streams, consumers, direct } = await jetstreamManager(connection, PATIENT);
  return { connection, js, streams, consumers, direct, buckets: new Kvm(js) };
}
/** @typedef {Awaited<ReturnType<typeof open>>} Client */

/** What comes until there are so many, or it ends. */
async function take(source, count = Infinity) {
  const found = [];
  for await (const item of await source) {
    if (found.push(item) === count) break;
  }
  return found;
}

/** @param {() => unknown} ask */
async function until(ask) {
  while (!(await ask())) await sleep(20);
}

const texts = (messages) => messages.map((message) => message.string());
const numbers = (from, to) => Array.from({ length: to - from + 1 }, (_, at) => from + at);
const refused = (promise, code, message = /./) => assert.rejects(promise, { code, message });

/** A stream with the messages 1 … count, on NAME.odd and NAME.even. */
async function fill({ js, streams }, name, count, config = {}) {
  await streams.add({ name, subjects: [`${name}.>`], ...config });
  const sent = numbers(1, count).map((number) => js.publish(`${name}.${number % 2 ? "odd" : "even"}`, `${number}`));
  assert.deepEqual((await Promise.all(sent)).map((ack) => ack.seq), numbers(1, count));
}

/** @type {Record<string, (here: Client, there: Client) => Promise<void>>} */
const DOES = {
  async "features of API level 4"(here) {
    await here.streams.add({ name: "ingest", subjects: ["ingest"], allow_batched: true });
    const batch = await startFastIngest(here.connection, "ingest", "1", { allowGaps: false }, PATIENT.timeout);
    for (const number of numbers(2, 99)) await batch.add("ingest", `${number}`);
    assert.equal((await batch.end()).count, 99);
    await here.consumers.add("ingest", { durable_name: "reader", ack_policy: "explicit" });
    assert.equal((await here.consumers.reset("ingest", "reader", 90)).num_pending, 10);
    const store = await new Objm(here.js).create("ingest", { allowBatched: true });
    const data = Uint8Array.from(numbers(1, 300000));
    await store.putBlob({ name: "blob" }, data);
    assert.deepEqual(await store.getBlob("blob"), data);
  },

  async batches(here, there) {
    const config = { allow_msg_counter: true, allow_atomic: true, allow_direct: true };
    await here.streams.add({ name: "votes", subjects: ["votes.*"], ...config });
    const adding = (step) => {
      const options = { ...PATIENT, headers: headers() };
      options.headers.set("Nats-Incr", step);
      return options;
    };
    assert.equal((await here.js.publish("votes.yes", "", adding("+5"))).val, "5");
    const batch = await here.js.startBatch("votes.yes", "", adding("-2"));
    batch.add("votes.no", "", adding("+1"));
    assert.equal((await batch.commit("votes.no", "", adding("+1"))).seq, 4);
    const totals = async (messages) => (await take(messages)).map((message) => message.json().val);
    await there.streams.info("votes");
    assert.deepEqual(await totals(there.direct.getLastMessagesFor("votes", { multi_last: ["votes.*"] })), ["3", "2"]);
    assert.deepEqual(await totals(there.direct.getBatch("votes", { start_time: new Date(1), batch: 2 })), ["5", "3"]);
  },

  async streams(here, there) {
    const config = { name: "shop", subjects: ["shop.>"], max_age: nanos(3600000), description: "all of it" };
    await Promise.all([here.streams.add(config), there.streams.add(config)]);
    await refused(there.streams.add({ ...config, max_msgs: 5 }), 10058);
    await refused(there.streams.add({ name: "other", subjects: ["shop.*.paid"] }), 10065);
    await refused(there.streams.info("other"), 10059);
    assert.equal(await there.streams.find("shop.7"), "shop");
    const updated = await there.streams.update("shop", { subjects: ["shop.>", "till"], max_bytes: 1000003 });
    assert.deepEqual((await here.streams.info("shop")).config, updated.config);
    assert.deepEqual([updated.config.max_bytes, updated.config.description], [1000003, "all of it"]);
    assert.ok((await take(here.streams.list())).some((info) => info.config.name === "shop"));
    assert.equal((await here.js.publish("till", "1")).stream, "shop");
    await there.streams.delete("shop");
    await refused(here.streams.info("shop"), 10059);
    await assert.rejects(here.js.publish("till", "1"), { name: "JetStreamNotEnabled" });
  },

  async publishing(here, there) {
    await fill(here, "kept", 5, { allow_direct: true });
    const own = headers();
    own.append("Twice", "a");
    own.append("Twice", "b");
    const data = new Uint8Array([0xc1, 0x4d, 1]);
    const first = await here.js.publish("kept.once", data, { msgID: "7", headers: own });
    assert.deepEqual(first, { stream: "kept", seq: 6, duplicate: false });
    await there.streams.info("kept");
    assert.deepEqual(await there.js.publish("kept.once", data, { msgID: "7" }), { ...first, duplicate: true });
    await refused(there.js.publish("kept.a", "", { expect: { lastSequence: 5 } }), 10071, /wrong last sequence: 6/);
    await refused(there.js.publish("kept.a", "", { expect: { streamName: "shop" } }), 10060);
    assert.equal((await there.js.publish("kept.a", "7", { expect: { lastSequence: 6, streamName: "kept" } })).seq, 7);

    const kept = await there.streams.getMessage("kept", { seq: 6 });
    assert.deepEqual([kept.subject, kept.data, kept.header.values("Twice")], ["kept.once", data, ["a", "b"]]);
    assert.ok(Math.abs(kept.time - Date.now()) < 600000);
    assert.equal((await there.direct.getMessage("kept", { last_by_subj: "kept.even" })).seq, 4);
    await here.streams.deleteMessage("kept", 4);
    assert.equal(await there.streams.getMessage("kept", { seq: 4 }), null);
    assert.equal((await there.streams.getMessage("kept", { last_by_subj: "kept.even" })).string(), "2");
    assert.equal((await there.streams.info("kept")).state.messages, 6);
    assert.equal((await there.streams.purge("kept", { keep: 4 })).purged, 2);
    const { state } = await here.streams.info("kept");
    assert.deepEqual([state.messages, state.first_seq, state.last_seq], [4, 3, 7]);
  },

  async pulling(here, there) {
    await fill(here, "work", 10);
    const config = { durable_name: "odd", ack_policy: "explicit", filter_subject: "work.odd" };
    assert.equal((await here.consumers.add("work", config)).num_pending, 5);
    await there.consumers.add("work", config);
    const [one, other] = await Promise.all([here, there].map(({ js }) => js.consumers.get("work", "odd")));
    const batch = await take(one.fetch({ max_messages: 3 }));
    assert.deepEqual(batch.map(({ seq, info }) => [seq, info.pending]), [[1, 4], [3, 3], [5, 2]]);
    await batch[0].ackAck(PATIENT);
    const info = await other.info();
    assert.deepEqual([info.num_ack_pending, info.num_pending], [2, 2]);
    assert.deepEqual(texts(await take(other.fetch({ max_messages: 9, expires: 5000 }))), ["7", "9"]);
    const next = other.next();
    await here.js.publish("work.odd", "11");
    assert.equal((await next).string(), "11");
    assert.deepEqual((await take(there.consumers.list("work"))).map(({ name }) => name), ["odd"]);
    await here.consumers.delete("work", "odd");
    await refused(other.info(), 10014);
    await there.consumers.add("work", { durable_name: "odd", ack_policy: "all", deliver_policy: "last" });
    assert.equal((await (await here.js.consumers.get("work", "odd")).next()).string(), "11");
  },

  async acknowledging(here, there) {
    await fill(here, "tries", 4);
    const config = { durable_name: "all", ack_policy: "explicit", ack_wait: nanos(5000), max_deliver: 3 };
    await here.consumers.add("tries", config);
    const consumer = await there.js.consumers.get("tries", "all");
    const seen = { 1: [], 2: [], 3: [], 4: [] };
    let slow;
    const messages = await consumer.consume({
      callback: (message) => {
        seen[message.seq].push(message.info.deliveryCount);
        if (message.seq === 1) message.nak(message.redelivered ? 50 : undefined);
        if (message.seq === 2) message.term();
        if (message.seq === 3) slow = { message, beat: setInterval(() => message.working(), 100) };
        if (message.seq === 4 && message.redelivered) message.ack();
      },
    });
    await until(() => seen[4].length === 2 && seen[1].length === 3);
    clearInterval(slow.beat);
    await slow.message.ackAck(PATIENT);
    await until(async () => (await consumer.info()).num_ack_pending === 0);
    assert.deepEqual(seen, { 1: [1, 2, 3], 2: [1], 3: [1], 4: [1, 2] });
    await messages.close();
  },

  async limits(here, there) {
    await fill(here, "queue", 3, { retention: "workqueue" });
    await here.consumers.add("queue", { durable_name: "two", ack_policy: "explicit", max_ack_pending: 2, max_batch: 9 });
    const consumer = await there.js.consumers.get("queue", "two");
    await assert.rejects(take(consumer.fetch({ max_messages: 10 })), /exceeded maxrequestbatch of 9/);
    const batch = await take(consumer.fetch({ max_messages: 3, expires: 5000 }));
    assert.deepEqual(texts(batch), ["1", "2"]);
    batch.forEach((message) => message.ack());
    assert.equal((await consumer.next()).string(), "3");
    await until(async () => (await here.streams.info("queue")).state.messages === 1);
  },

  async pushing(here, there) {
    await fill(here, "news", 4);
    await here.consumers.add("news", { durable_name: "desk", ack_policy: "all", deliver_subject: "desk", deliver_group: "all" });
    const seen = [];
    const consume = async ({ js }) =>
      (await js.consumers.getPushConsumer("news", "desk")).consume({ callback: (message) => seen.push(message) });
    const members = [await consume(there), await consume(here)];
    await here.js.publish("news.late", "5");
    await until(() => seen.length === 5);
    assert.deepEqual(texts(seen).sort(), ["1", "2", "3", "4", "5"]);
    await seen.find(({ seq }) => seq === 5).ackAck(PATIENT);
    assert.equal((await here.consumers.info("news", "desk")).ack_floor.stream_seq, 5);
    await Promise.all(members.map((member) => member.close()));
  },

  async ordered(here, there) {
    await fill(here, "log", 300);
    const pulled = await there.js.consumers.get("log", { filter_subjects: "log.even", opt_start_seq: 101 });
    const even = await take(pulled.consume({ max_messages: 30 }), 100);
    assert.deepEqual(even.map(({ seq, info }) => [seq, info.pending]), numbers(51, 150).map((half) => [2 * half, 150 - half]));

    const large = new Uint8Array(500000); // more than flow control lets through at once
    await Promise.all(numbers(1, 10).map(() => here.js.publish("log.large", large)));
    const pushed = await there.js.consumers.getPushConsumer("log");
    assert.deepEqual((await take(pushed.consume(), 310)).map(({ seq }) => seq), numbers(1, 310));

    const { name } = await here.consumers.add("log", { ack_policy: "explicit", inactive_threshold: nanos(100) });
    await until(async () => !(await take(there.consumers.list("log"))).some((info) => info.name === name));
  },

  async buckets(here, there) {
    const one = await here.buckets.create("carts");
    const other = await there.buckets.open("carts");
    await other.status(); // open() sends no request, so that node may not know the bucket yet.
    const first = await one.create("u.7", "tea");
    await refused(other.create("u.7", "milk"), 10071);
    const second = await other.update("u.7", "milk", first);
    await refused(one.update("u.7", "rum", first), 10071, new RegExp(`: ${second}$`));
    const entry = await one.get("u.7");
    assert.deepEqual([entry.string(), entry.revision, entry.operation], ["milk", second, "PUT"]);
    assert.equal((await other.get("u.7", { revision: second })).string(), "milk");
    assert.equal(await other.get("u.7", { revision: first }), null);
    assert.equal(await one.get("nobody"), null);
    await Promise.all(numbers(1, 50).map((number) => one.put("u.8", `${number}`)));
    await one.put("price", "12");
    assert.deepEqual(await take(other.keys("u.*")), ["u.7", "u.8"]);

    const watch = await other.watch({ key: "u.>" });
    const seen = [];
    const watching = (async () => {
      for await (const { operation, key, value } of watch) seen.push(`${operation} ${key} ${Buffer.from(value)}`);
    })();
    await until(() => seen.length === 2);
    await one.delete("u.7");
    await one.put("price", "13");
    await until(() => seen.length === 3); // The next write replaces the marker.
    await one.create("u.7", "back");
    await until(() => seen.length === 4);
    assert.deepEqual(seen, ["PUT u.7 milk", "PUT u.8 50", "DEL u.7 ", "PUT u.7 back"]);
    watch.stop();
    await watching;
    const status = await other.status();
    assert.deepEqual([status.values, status.history], [3, 1]);

    const brief = await here.buckets.create("brief", { ttl: 1000, maxValueSize: 100 });
    await refused(brief.put("large", "x".repeat(101)), 10054);
    await brief.put("soon", "gone");
    await until(async () => !(await brief.get("soon")));
    await brief.destroy();
    await refused(brief.status(), 10059);
  },

  async history(here, there) {
    const one = await here.buckets.create("prices", { history: 3 });
    const other = await there.buckets.open("prices");
    const show = (entries) => entries.map(({ operation, value }) => `${operation} ${Buffer.from(value)}`);
    const watch = await other.watch({ include: "updates" });
    const watched = take(watch, 7);
    const revisions = await Promise.all(["1", "2", "3"].map((price) => one.put("tea", price)));
    await until(() => watch.getProcessed() === 3); // A watch skips revisions that are replaced before it reads them.
    await one.put("tea", "4");
    assert.deepEqual(show(await take(other.history({ key: "tea" }))), ["PUT 2", "PUT 3", "PUT 4"]);
    assert.equal((await other.get("tea", { revision: revisions[1] })).string(), "2");
    assert.ok(Math.abs((await other.get("tea")).created - Date.now()) < 600000);
    await one.delete("tea");
    assert.equal((await other.get("tea")).operation, "DEL");
    assert.deepEqual(await take(other.keys()), []);
    await one.create("tea", "5");
    assert.deepEqual(show(await take(other.history({ key: "tea" }))), ["PUT 4", "DEL ", "PUT 5"]);
    await until(() => watch.getProcessed() === 6);
    await one.purge("tea");
    assert.deepEqual(show(await take(other.history({ key: "tea" }))), ["PURGE "]);
    assert.deepEqual(show(await watched), ["PUT 1", "PUT 2", "PUT 3", "PUT 4", "DEL ", "PUT 5", "PURGE "]);
    assert.equal((await one.purgeDeletes(-60000)).purged, 1);
    assert.equal(await other.get("tea"), null);
    const data = new Uint8Array([0xc1, 0x4d, 1]);
    await one.put("bytes", data);
    assert.deepEqual((await other.get("bytes")).value, data);
  },

  async refusals(here) {
    await fill(here, "plain", 1);
    for (const [name, value] of Object.entries({
      mirror: { name: "plain" }, republish: { src: ">", dest: "_admin.>" }, sealed: true,
    })) {
      await refused(here.streams.add({ name: "odd", [name]: value }), 10052, new RegExp(name));
    }
    await refused(here.consumers.add("plain", { ack_policy: "none", rate_limit_bps: 9 }), 10086, /rate_limit_bps/);
    await refused(here.js.publish("plain.a", "", { expect: { lastMsgID: "7" } }), 10070, /wrong last msg ID/);
    assert.equal((await here.streams.info("plain")).state.messages, 1);
  },
};

// ── Over a failover ──

/** Until it is acknowledged: while a node is replaced, requests may get no answer. */
async function insist(ask) {
  for (;;) {
    try {
      return await ask();
    } catch (error) {
      if (error.name !== "TimeoutError" && error.name !== "RequestError" && error.code !== 10008) throw error;
    }
  }
}

/** @param {Client} client */
async function failover({ connection, js, streams, consumers, buckets }) {
  await streams.add({ name: "ticks", subjects: ["ticks"], num_replicas: 3 });
  const config = { ack_policy: "explicit", ack_wait: nanos(2000) };
  await consumers.add("ticks", { ...config, durable_name: "pulled" });
  await consumers.add("ticks", { ...config, durable_name: "pushed", deliver_subject: "pushed" });
  const bucket = await buckets.create("last", { replicas: 3 });
  const got = { pulled: new Set(), pushed: new Set(), ordered: [], watched: new Map() };
  const settle = (into) => (message) => {
    into.add(Number(message.string()));
    message.ack();
  };
  await (await js.consumers.get("ticks", "pulled")).consume({ callback: settle(got.pulled) });
  await (await js.consumers.getPushConsumer("ticks", "pushed")).consume({ callback: settle(got.pushed) });
  // An ordered one that begins anew counts on its former pull until that misses its heartbeats: so these are short.
  const ordered = await js.consumers.get("ticks");
  await ordered.consume({ expires: 2000, callback: (message) => got.ordered.push(Number(message.string())) });
  const watch = await bucket.watch();
  (async () => {
    for await (const { key, operation } of watch) got.watched[operation === "PUT" ? "set" : "delete"](key, true);
  })();
  await until(() => connection.info.connect_urls?.length === 2);

  let count = 0;
  let isOver = false;
  process.stdin.on("end", () => (isOver = true)).resume();
  while (!isOver) {
    count++;
    await insist(() => js.publish("ticks", `${count}`, { msgID: `${count}`, timeout: 1000 }));
    await insist(() => js.publish(`$KV.last.${count}`, "there", { timeout: 1000 }));
    const gone = headers();
    gone.set("KV-Operation", "DEL");
    await insist(() => js.publish(`$KV.last.${count - 1}`, "", { headers: gone, timeout: 1000 }));
    if (count % 10 === 0) console.log(`published by ${connection.info.server_name}`);
  }
  await until(() => got.pulled.size === count && got.pushed.size === count && got.ordered.length >= count);
  assert.deepEqual(got.ordered, numbers(1, count));
  await until(() => got.watched.size === 1 && got.watched.has(`${count}`));
  assert.equal((await streams.info("ticks")).state.messages, count);
}

const addresses = process.argv.slice(2);
if (addresses[0] === "failover") {
  await failover(await open(addresses[1]));
} else {
  const [here, there] = await Promise.all([open(addresses[0]), open(addresses.at(-1))]);
  await Promise.all(Object.entries(DOES).map(async ([name, does]) => {
    await does(here, there);
    console.log(`ok ${name}`);
  }));
}
console.log("done");
process.exit(0);
