# Prints log events to standard error. A line with @@ separates two events.
import logging
import sys


def log(text):
    print(text, file=sys.stderr)


def pay():
    try:
        {}["card"]
    except KeyError as cause:
        try:
            raise ValueError("no card:\nadd one") from cause
        finally:
            int("12,50")


def recurse():
    recurse()


def several():
    raise ExceptionGroup("two orders", [ValueError(7), KeyError(8)])


def syntax():
    compile("x = (", "order.py", "exec")


def never_raised():
    cause = OSError("no route")
    cause.__cause__ = KeyError("card")
    raise ValueError("no payment") from cause


log("INFO started\n@@")
for action in pay, never_raised, recurse, several, syntax:
    try:
        action()
    except Exception:
        logging.exception("order 7")
    log("@@\nINFO retrying\n@@\nINFO waiting\n@@")
log("INFO stopping")
pay()
