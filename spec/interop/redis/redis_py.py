"""Writes with redis-py in a transaction and in a script, and publishes each number to a subscriber."""
import itertools
import os
import sys
import threading
import time

import redis
from redis.cluster import ClusterNode

setup, addresses = sys.argv[1:]
nodes = [(host, int(port)) for host, port in (address.split(":") for address in addresses.split(","))]
if setup == "sentinel":
    client = redis.Sentinel(nodes).master_for("mymaster")
elif setup == "cluster":
    client = redis.RedisCluster(startup_nodes=[ClusterNode(*node) for node in nodes])
else:
    client = redis.Redis(*nodes[0])


def repeat(step):
    for n in itertools.count(1):
        try:
            step(n)
        except (redis.RedisError, redis.exceptions.RedisClusterException) as error:
            print(repr(error), file=sys.stderr)
        time.sleep(0.01)


def listen(_):
    with client.pubsub(ignore_subscribe_messages=True) as subscriber:
        subscriber.subscribe("items")
        for message in subscriber.listen():
            os.write(1, b"done %s\n" % message["data"])


def write(n):
    client.pipeline(transaction=True).set(f"plain:{n}", n).expire(f"plain:{n}", 3600).execute()
    script(keys=[f"script:{n}"], args=[n])
    os.write(1, b"acked %d\n" % n)
    client.publish("items", n)


script = client.register_script("return redis.call('set', KEYS[1], ARGV[1])")
threading.Thread(target=repeat, args=[listen], daemon=True).start()
repeat(write)
