"""Sample tables and helpers for the Parquet specs. See parquet.lua."""

import glob
import json
import os
from datetime import date, datetime, time, timezone
from decimal import Decimal
from uuid import UUID

import pyarrow as pa
import pyarrow.parquet as pq

ID = UUID("f81d4fae-7dec-11d0-a765-00a0c91e6bf6")
MOMENT = datetime(2026, 2, 28, 18, 30, 0, 123456)
INSTANT = MOMENT.replace(tzinfo=timezone.utc)


def every_type():
    """Returns a table with one row of ordinary values, one of extreme values, and one of nulls."""
    point = pa.struct([("x", pa.int16()), ("at", pa.date32()), ("raw", pa.binary())])
    columns = {
        "yes": (pa.bool_(), True, False),
        "i8": (pa.int8(), 1, -128),
        "i64": (pa.int64(), 2**63 - 1, -(2**63)),
        "u32": (pa.uint32(), 1, 2**32 - 1),
        "u64": (pa.uint64(), 2**64 - 1, 0),
        "f32": (pa.float32(), 0.1, float("-inf")),
        "f64": (pa.float64(), 0.1 + 0.2, 5e-324),
        "price": (pa.decimal128(9, 2), Decimal("1.10"), Decimal("-0.01")),
        "wide": (pa.decimal128(38, 10), Decimal("9" * 28 + "." + "9" * 10), Decimal(0)),
        "text": (pa.string(), 'Zoë "🍄"\n\0', ""),
        "raw": (pa.binary(), b"\0\xff", b""),
        "day": (pa.date32(), date(2024, 2, 29), date(1, 1, 1)),
        "clock": (pa.time64("us"), time(23, 59, 59, 999999), time(0)),
        "clock_ns": (pa.time64("ns"), 1, 0),
        "local": (pa.timestamp("us"), MOMENT, datetime(1969, 12, 31, 23, 59, 59, 1)),
        "instant": (pa.timestamp("us", "UTC"), INSTANT, 0),
        "nanos": (pa.timestamp("ns", "UTC"), 1700000000123456789, -1),
        "id": (pa.uuid(), ID.bytes, bytes(16)),
        "list": (pa.list_(pa.int64()), [1, None], []),
        "point": (point, {"x": 1, "at": date(2020, 1, 2), "raw": b"a"}, {}),
        "map": (pa.map_(pa.int32(), pa.list_(pa.string())), [(7, ["a"])], []),
    }
    return pa.table({name: pa.array([a, b, None], kind) for name, (kind, a, b) in columns.items()})


def write(table, path, **options):
    """Writes a file that is old enough to count as complete."""
    pq.write_table(table, path, **options)
    os.utime(path, (1e9, 1e9))


def numbered(count, first=1):
    ids = range(first, first + count)
    return pa.table({"id": ids, "cents": [i * 7919 % 100003 for i in ids]})


def expect(wanted, path):
    """Fails unless a file has exactly these columns, types and values."""
    found = pq.read_table(path)
    assert found.column_names == wanted.column_names, found.column_names
    for name in wanted.column_names:
        a, b = wanted[name], found[name]
        assert a.type == b.type and a.equals(b), f"{name}: wanted {a.type} {a}, found {b.type} {b}"


def all_rows(pattern):
    return [row for path in sorted(glob.glob(pattern)) for row in pq.ParquetFile(path).read().to_pylist()]


def print_rows(pattern):
    def text(value):
        if isinstance(value, bool):
            return json.dumps(value)
        return format(Decimal(repr(value)), "f") if isinstance(value, float) else str(value)

    print(json.dumps([{name: text(value) for name, value in row.items()} for row in all_rows(pattern)]))


def print_sums(pattern):
    rows = all_rows(pattern)
    print(len(rows), len({row["id"] for row in rows}), sum(row["id"] * row["cents"] for row in rows), sep="|", end="")
