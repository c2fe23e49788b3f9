"""The workload that spec/support/nats_failover.lua describes, with nats-py."""

import asyncio
import itertools
import sys

import nats
from nats.js import api


def content(name):
    return f"{name},".encode() * 1000


async def log_error(error):
    print(repr(error), file=sys.stderr)


async def log_lame_duck():
    print("lame duck")


async def create(js):
    await js.add_stream(name="JOBS", subjects=["jobs"], retention="workqueue", num_replicas=3)
    await js.add_consumer("JOBS", durable_name="workers", ack_wait=2)
    await js.create_key_value(bucket="items", history=5, replicas=3)
    await js.create_object_store("files", replicas=3)


async def run_jobs(workers):
    while True:
        try:
            for job in await workers.fetch(10, timeout=1):
                print("done", job.data.decode())
                await job.ack()
        except (nats.errors.Error, TimeoutError) as error:
            await log_error(error)
            await asyncio.sleep(0.1)


async def watch(watcher):
    while True:
        entry = await watcher.updates(timeout=None)
        if entry and entry.operation:
            print("saw_marker", entry.key.removeprefix("gone."))
        elif entry:
            print("saw_value", entry.value.decode())


async def submit(js, items, files):
    for name in map(str, itertools.count(1)):
        try:
            await js.publish("jobs", name.encode())
            print("acked", name)
            await items.put(f"kept.{name}", name.encode())
            print("put", name)
            await items.delete(f"gone.{name}")
            print("deleted", name)
            meta = api.ObjectMeta(name=name, options=api.ObjectMetaOptions(max_chunk_size=1500))
            await files.put(name, content(name), meta)
            print("stored", name)
        except nats.errors.Error as error:
            await log_error(error)
        await asyncio.sleep(0.02)


async def work(js):
    items, files = await js.key_value("items"), await js.object_store("files")
    workers = await js.pull_subscribe_bind("workers", "JOBS")
    await asyncio.gather(run_jobs(workers), watch(await items.watchall()), submit(js, items, files))


async def read(js):
    items, files = await js.key_value("items"), await js.object_store("files")
    for key in await items.keys():
        value = (await items.get(key)).value.decode()
        if key == f"kept.{value}":
            print("key", value)
    for name in sys.argv[3:]:
        if (await files.get(name)).data == content(name):
            print("object", name)


async def main(step, url):
    client = await nats.connect(
        url, max_reconnect_attempts=-1, reconnect_time_wait=0.2, error_cb=log_error, lame_duck_mode_cb=log_lame_duck
    )
    await {"create": create, "work": work, "read": read}[step](client.jetstream())
    await client.close()


asyncio.run(main(*sys.argv[1:3]))
