"""Runs a Python function as the `exec` transform of a Mycorrizal workflow.

    import mycorrizal_exec

    def add_region(order):
        order["region"] = order["cust"][:2].upper()
        return order

    mycorrizal_exec.run(add_region)

Importing this module redirects standard output to standard error, which goes to the workflow's log.
Output from print(), libraries and child processes therefore cannot be taken for a reply.
"""

import decimal
import json
import math
import os
import sys
import traceback

__all__ = ["run"]

# Only this module can read records and write replies. Child processes do not inherit these descriptors.
_records = os.fdopen(os.dup(0), "rb")
_replies = os.fdopen(os.dup(1), "wb")
os.dup2(2, 1)
with open(os.devnull, "rb") as _empty:
    os.dup2(_empty.fileno(), 0)


class _Number(float):
    """A float that is written with its original digits, unless the function replaces it."""

    __slots__ = ("text",)


def _parse_number(text):
    number = _Number(text)
    number.text = text
    return number


_decode = json.JSONDecoder(parse_float=_parse_number).decode
_encode_plain = json.JSONEncoder(allow_nan=False, ensure_ascii=False).encode


def _encode(value):
    if isinstance(value, dict):
        members = (_encode_plain(str(name)) + ":" + _encode(item) for name, item in value.items())
        return "{" + ",".join(members) + "}"
    if isinstance(value, (list, tuple)):
        return "[" + ",".join(map(_encode, value)) + "]"
    if isinstance(value, _Number) and hasattr(value, "text"):
        return value.text
    if isinstance(value, decimal.Decimal) and math.isfinite(value):
        return str(value)
    return _encode_plain(value)


def _apply(function, record):
    """Returns the record, or the list of records, that replaces `record`."""
    result = function(record)
    if result is None or result is True:
        return record
    if result is False:
        return []
    if isinstance(result, dict):
        return result
    is_iterable = hasattr(result, "__iter__") and not isinstance(result, (str, bytes))
    records = list(result) if is_iterable else [result]
    for item in records:
        if not isinstance(item, dict):
            raise TypeError(f"a record must be a dict, but the function returned {type(item).__name__}")
    return records


def _describe(error):
    frames = [frame for frame in traceback.extract_tb(error.__traceback__) if frame.filename != __file__]
    place = f" ({os.path.basename(frames[0].filename)}:{frames[0].lineno})" if frames else ""
    return f"{type(error).__name__}: {error}{place}"


def run(function):
    """Calls `function` with each record, as a dict, until the input ends.

    The function returns a dict to replace the record, or returns or yields several dicts.
    False or an empty list drops the record. None or True keeps the record, with any changes that the function made.
    An exception fails only that record.
    """
    for line in _records:
        try:
            reply = _encode(_apply(function, _decode(line.decode())))
        except Exception as error:  # The workflow reports the record as failed, with this reason.
            reply = _encode_plain(_describe(error))
        _replies.write(reply.encode(errors="backslashreplace") + b"\n")
        _replies.flush()
