"""Prints random tables for csv_dialects_spec.lua, one per line as JSON: csv_samples.py SEED COUNT

Python's csv module writes each table, and `rows` is what that module reads from it. COUNT is per dialect.
"""
import csv
import io
import itertools
import json
import random
import sys

random.seed(int(sys.argv[1]))
PIECES = ['"', '"', '""', "'", ",", ";", "|", "\t", "\\", "\n", "\r\n", " ", "a", "bc", "é", "😀", "\x01", "x" * 61,
          '","c0":"']
STYLES = [
    {"quotechar": '"'},
    {"quotechar": '"', "quoting": csv.QUOTE_ALL},
    {"quotechar": "'"},
    {"quotechar": "'", "quoting": csv.QUOTE_ALL},
    {"quotechar": '"', "escapechar": "\\"},
    {"quotechar": '"', "escapechar": "\\", "doublequote": False},
    {"quotechar": None, "quoting": csv.QUOTE_NONE},
    {"quotechar": None, "quoting": csv.QUOTE_NONE, "escapechar": "\\"},
]

for separator, ending, style in itertools.product(",;|\t", ["\n", "\r\n"], STYLES):
    dialect = dict(style, delimiter=separator, lineterminator=ending)
    is_bare = not style["quotechar"] and "escapechar" not in style
    pieces = [p for p in PIECES if (style["quotechar"] or "\r" not in p) and not (is_bare and {separator, "\n"} & set(p))]
    for _ in range(int(sys.argv[2])):
        names = [f"c{i}" for i in range(random.randint(2, 6))]
        out = io.StringIO(newline="")
        writer = csv.writer(out, **dialect)
        writer.writerow(names)
        for row in range(random.randint(1, 25)):
            writer.writerow([f"r{row}"] + ["".join(random.choices(pieces, k=random.randint(0, 4))) for _ in names[1:]])
        text = out.getvalue()
        options = {"separator": separator, "quote": style["quotechar"] or "", "escape": style.get("escapechar")}
        print(json.dumps({
            "text": text, "options": {name: value for name, value in options.items() if value is not None},
            "rows": list(csv.DictReader(io.StringIO(text, newline=""), **dialect)),
        }))
