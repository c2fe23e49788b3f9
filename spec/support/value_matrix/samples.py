"""The values of the value matrix, and the inputs that hold them. No code of the product writes these inputs.

Each row has one value, in the column of its kind, so that a failed record names one value. The first value of each kind
is ordinary, and must always arrive.
"""

import base64
import csv
import json
import math
import random
import sqlite3
import struct
import uuid
from datetime import date, datetime, time, timedelta, timezone
from decimal import Decimal

import openpyxl
import pyarrow
import pyarrow.parquet

UTC = timezone.utc

# For each kind: its type in Arrow, PostgreSQL, MySQL and SQLite.
KINDS = {
    "boolean": (pyarrow.bool_(), "boolean", "boolean", "boolean"),
    "integer": (pyarrow.int64(), "bigint", "bigint", "integer"),
    "big": (pyarrow.decimal128(38, 0), "numeric(38,0)", "decimal(38,0)", "text"),
    "decimal": (pyarrow.decimal128(30, 10), "numeric(30,10)", "decimal(30,10)", "text"),
    "float": (pyarrow.float64(), "float8", "double", "real"),
    "text": (pyarrow.string(), "text", "longtext", "text"),
    "bytes": (pyarrow.binary(), "bytea", "longblob", "blob"),
    "date": (pyarrow.date32(), "date", "date", "text"),
    "time": (pyarrow.time64("us"), "time", "time(6)", "text"),
    "timestamp": (pyarrow.timestamp("us"), "timestamp", "datetime(6)", "text"),
    "timestamptz": (pyarrow.timestamp("us", "UTC"), "timestamptz", "timestamp(6) null", "text"),
    "uuid": (pyarrow.uuid(), "uuid", "char(36)", "text"),
    "json": (pyarrow.json_(), "json", "json", "text"),
}
COLUMNS = ["id", "note"] + ["v_" + kind for kind in KINDS]


def values(seed):
    """Returns (id, kind, value, is_ordinary) for each row. A JSON value is given as its text."""
    rng = random.Random(seed)
    moment = datetime(1971, 1, 1) + timedelta(microseconds=rng.randrange(2 * 10**15))
    double = struct.unpack("d", struct.pack("Q", rng.randrange(0x7FF << 52)))[0]
    by_kind = {
        "boolean": [True, False],
        "integer": [7, 0, -1, 2**53 + 1, 2**63 - 1, -(2**63), rng.randrange(-(2**63), 2**63)],
        "big": [Decimal(n) for n in (5, 2**63, 2**64 + 1, 1 - 10**38, rng.randrange(10**37))],
        "decimal": [Decimal(text) for text in ("12.5", "1.10", "-0.0000000001", "99999999999999999999.9999999999",
                                               f"{rng.randrange(10**19)}.{rng.randrange(10**10)}")],
        "float": [1.5, 0.1 + 0.2, -0.0, 1e22, 5e-324, 1.7976931348623157e308, math.nan, -math.inf, double],
        "text": ["plain", "", " padded ", "007", "1e3", "true", "null", "2026-12-24", "\\N",
                 "a,\"b\";'c'\\", "a\nb\r\nc\t",
                 "nul\0", "Köln \u2028 😀", "=1+1", "_x0041_", '{"a":1}',
                 "".join(chr(rng.choice((rng.randrange(1, 128), rng.randrange(160, 0xD000)))) for _ in range(40))],
        "bytes": [b"\xff\x00\xfe", b"", b"text", b"\\x41", bytes(range(256)), rng.randbytes(rng.randrange(1, 99))],
        "date": [date(2026, 12, 24), date(1, 1, 1), date(1582, 10, 10), date(1900, 2, 28), date.max, moment.date()],
        "time": [time(18, 30), time.min, time.max, moment.time()],
        "timestamp": [datetime(2026, 12, 24, 18, 30), datetime(2026, 3, 29, 2, 30),
                      datetime(1969, 12, 31, 23, 59, 59, 1), datetime.max, moment],
        "timestamptz": [datetime(2026, 12, 24, 18, 30, tzinfo=UTC), moment.replace(tzinfo=UTC)],
        "uuid": [uuid.UUID(int=rng.getrandbits(128)), uuid.UUID(int=0)],
        "json": ['{"a":1}', "[]", "{}", "[null]", "[1,null,3,null]",
                 '{"z":null,"a":{"y":[],"b":{}},"":[[null],{"n":null}]}',
                 '[1.10,-0.0,12345678901234567890123,0.1000000000000000001,"\\u00e9\\n"]'],
    }
    rows = [(kind, value, i == 0) for kind, group in by_kind.items() for i, value in enumerate(group)]
    return [(number, *row) for number, row in enumerate(rows, 1)]


def can_hold(store, kind, value):
    if kind == "float" and not math.isfinite(value):
        return store in ("parquet", "postgres")
    if store == "xlsx":  # openpyxl writes 16 digits, and neither control characters nor text that looks like a formula.
        if kind == "text":
            return value.isprintable() and value not in ("", "=1+1", "_x0041_")
        return kind not in ("integer", "float") or float(f"{value:.15g}") == value and abs(value) < 2**53
    if store == "csv" and value == "\\N":  # Without quotes, it is null.
        return False
    # PostgreSQL rejects NUL, and a change record that is rejected would stop the workflow for all destinations.
    return not (store in ("postgres", "mysql", "sqlite") and kind == "text" and "\0" in value)


def rows_of(store, seed):
    return [row for row in values(seed) if can_hold(store, row[1], row[2])]


def as_text(kind, value):
    if kind == "bytes":
        return base64.b64encode(value).decode()
    if kind == "boolean":
        return str(value).lower()
    if isinstance(value, Decimal):
        return format(value, "f")
    return value.isoformat() if hasattr(value, "isoformat") else str(value)


def as_json(kind, value):
    is_literal = kind in ("boolean", "integer", "big", "decimal", "float", "json")
    return as_text(kind, value) if is_literal else json.dumps(as_text(kind, value))


def table(store, seed, convert):
    return [[number, "x"] + [convert(kind, value) if kind == other else None for other in KINDS]
            for number, kind, value, _ in rows_of(store, seed)]


def sql_literal(store, kind, value):
    if kind == "boolean":
        return as_text(kind, value)
    if kind == "timestamptz" and store == "mysql":
        value = value.replace(tzinfo=None)
    digits = (value if kind == "bytes" else as_text(kind, value).encode()).hex()
    if store == "mysql":
        return f"x'{digits}'" if kind == "bytes" else f"convert(x'{digits}' using utf8mb4)"
    return f"'\\x{digits}'" if kind == "bytes" else f"convert_from('\\x{digits}', 'utf8')::{KINDS[kind][1]}"


def create_statement(type_index):
    columns = ", ".join(f"v_{kind} {types[type_index]}" for kind, types in KINDS.items())
    return f"create table input (id integer primary key, note text, {columns});"


def write_sql(store, type_index, seed):
    with open(f"{store}-create.sql", "w") as file:
        file.write(create_statement(type_index))
    with open(f"{store}-insert.sql", "w") as file:
        file.write("set time_zone = '+00:00';" if store == "mysql" else "")
        for number, kind, value, _ in rows_of(store, seed):
            literal = sql_literal(store, kind, value)
            file.write(f"insert into input (id, note, v_{kind}) values ({number}, 'x', {literal});")


def write_inputs(seed):
    with open("in.jsonl", "w") as file:
        for number, _, *fields in table("json", seed, as_json):
            members = (f'"{name}":{text or "null"}' for name, text in zip(COLUMNS[2:], fields))
            file.write(f'{{"id":{number},"note":"x",{",".join(members)}}}\n')
    with open("in.csv", "w", newline="", encoding="utf-8") as file:
        csv.writer(file).writerows([COLUMNS] + table("csv", seed, as_text))

    def native(*kinds):
        return lambda kind, value: value if kind in kinds else as_text(kind, value)

    book = openpyxl.Workbook()
    for row in [COLUMNS] + table("xlsx", seed, native("boolean", "integer", "float")):
        book.active.append(row)
    book.save("in.xlsx")

    columns = zip(*table("parquet", seed, lambda kind, value: value.bytes if kind == "uuid" else value))
    types = [pyarrow.int64(), pyarrow.string()] + [types[0] for types in KINDS.values()]
    pyarrow.parquet.write_table(pyarrow.table(list(map(pyarrow.array, columns, types)), COLUMNS), "in.parquet")

    write_sql("postgres", 1, seed)
    write_sql("mysql", 2, seed)
    with sqlite3.connect("in.db") as database:
        database.execute(create_statement(3))
        database.executemany(f"insert into input values ({','.join('?' * len(COLUMNS))})",
                             table("sqlite", seed, native("boolean", "integer", "float", "bytes")))
