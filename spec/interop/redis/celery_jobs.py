"""A Celery producer and worker, which use Redis as the broker and the result backend."""
import itertools
import os
import sys
import threading
import time

from celery import Celery, signals

setup, addresses = sys.argv[1:]
# By default, redis-py tries a dead sentinel ten more times before it asks the next one.
sentinel = {"master_name": "mymaster", "sentinel_kwargs": {"retry": None}}
scheme, options = ("sentinel", sentinel) if setup == "sentinel" else ("redis", {})
url = ";".join(f"{scheme}://{address}" for address in addresses.split(","))
app = Celery("jobs", broker=url, backend=url)
app.conf.update(
    # The worker queues a job again if it has not been acknowledged within this time, by default an hour.
    broker_transport_options={**options, "visibility_timeout": 5},
    result_backend_transport_options=options,
    task_acks_late=True,
    worker_redirect_stdouts=False,
)
last_done = 0


@app.task(name="job")
def job(n):
    global last_done
    last_done = n
    os.write(1, b"done %d\n" % n)
    return n


def produce():
    for n in itertools.count(1):
        try:
            job.delay(n)
            os.write(1, b"acked %d\n" % n)
        except Exception as error:
            print(repr(error), file=sys.stderr)
        time.sleep(0.01 if n < last_done + 10 else 1)  # maintains a short backlog


@signals.worker_ready.connect
def start_producer(**_):
    threading.Thread(target=produce, daemon=True).start()


app.worker_main(["worker", "--pool=solo"])
