"""Runs a Python function as the `exec` transform of a Mycorrizal workflow.

    import mycorrizal_exec

    def add_region(order):
        order["region"] = order["cust"][:2].upper()
        return order

    mycorrizal_exec.run(add_region)

Importing this module redirects standard output to standard error, which goes to the workflow's log.
Output from print(), libraries and child processes therefore cannot be taken for a reply.
"""

import os
import sys
import traceback

import mycorrizal_values as _values

__all__ = ["run"]

# Only this module can read records and write replies. Child processes do not inherit these descriptors.
_records = os.fdopen(os.dup(0), "rb")
_replies = os.fdopen(os.dup(1), "wb")
os.dup2(2, 1)
with open(os.devnull, "rb") as _empty:
    os.dup2(_empty.fileno(), 0)


# The workflow sends plain JSON, until a program replies with this request. It then sends the records again with types.
_TYPES_REQUEST = "\1types"


def _apply(function, record):
    """Returns the list of records that replace `record`."""
    result = function(record)
    if result is None or result is True:
        return [record]
    if result is False:
        return []
    if isinstance(result, dict):
        return [result]
    is_iterable = hasattr(result, "__iter__") and not isinstance(result, (str, bytes))
    records = list(result) if is_iterable else [result]
    for item in records:
        if not isinstance(item, dict):
            raise TypeError(f"a record must be a dict, but the function returned {type(item).__name__}")
    return records


def _describe(error):
    own_files = (__file__, _values.__file__)
    frames = [frame for frame in traceback.extract_tb(error.__traceback__) if frame.filename not in own_files]
    place = f" ({os.path.basename(frames[0].filename)}:{frames[0].lineno})" if frames else ""
    return f"{type(error).__name__}: {error}{place}"


def _reply(function, line, typed):
    is_typed_line = line.startswith("\1")
    if typed and not is_typed_line and os.environ.get("MYCORRIZAL_EXEC_TYPES"):
        return _TYPES_REQUEST
    record = _values.decode_typed(line[1:]) if is_typed_line else _values.decode_plain(line)
    records = _apply(function, record)
    if is_typed_line:
        records = [_values.with_types(item) for item in records]
    return records[0] if len(records) == 1 else records


def run(function, typed=True):
    """Calls `function` with each record, as a dict, until the input ends.

    The function returns a dict to replace the record, or returns or yields several dicts.
    False or an empty list drops the record. None or True keeps the record, with any changes that the function made.
    An exception fails only that record.

    Fields can be bytes, datetime, date, time and Decimal. With typed=False, the function sees only the types of JSON.
    """
    for line in _records:
        try:
            reply = _values.encode(_reply(function, line.decode(), typed))
        except Exception as error:  # The workflow reports the record as failed, with this reason.
            reply = _values.encode(_describe(error))
        _replies.write(reply.encode(errors="backslashreplace") + b"\n")
        _replies.flush()
