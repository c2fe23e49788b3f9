"""A Celery producer and worker, which use Redis as the broker and the result backend."""
import itertools
import os
import sys
import threading
import time

from celery import Celery, signals

setup, addresses = sys.argv[1:]
scheme, options = ("sentinel", {"master_name": "mymaster"}) if setup == "sentinel" else ("redis", {})
url = ";".join(f"{scheme}://{address}" for address in addresses.split(","))
app = Celery("jobs", broker=url, backend=url)
app.conf.update(
    # The worker queues a job again if it has not been acknowledged within this time, by default an hour.
    broker_transport_options={**options, "visibility_timeout": 5},
    result_backend_transport_options=options,
    task_acks_late=True,
    worker_redirect_stdouts=False,
)


@app.task(name="job")
def job(n):
    os.write(1, b"done %d\n" % n)
    return n


def produce():
    for n in itertools.count(1):
        try:
            job.delay(n)
            os.write(1, b"acked %d\n" % n)
        except Exception as error:
            print(repr(error), file=sys.stderr)
        time.sleep(0.05)


@signals.worker_ready.connect
def start_producer(**_):
    threading.Thread(target=produce, daemon=True).start()


app.worker_main(["worker", "--pool=solo"])
