"""Writes workbooks for workbook_reader_spec.lua into a directory: workbook_samples.py DIRECTORY SEED COUNT

random-N.xlsx are written by openpyxl, and random-N.jsonl is what openpyxl reads from them.
The other workbooks are assembled by hand, because openpyxl does not write such files.
"""
import datetime as dt
import json
import os
import random
import sys
import zipfile

import openpyxl

os.chdir(sys.argv[1])
random.seed(int(sys.argv[2]))

MAKERS = [
    lambda: None,
    lambda: random.randint(-10**12, 10**12),
    lambda: round(random.uniform(-1000, 1000), 4),
    lambda: random.random() < 0.5,
    lambda: "x" + "".join(random.choices("ab <>&\"'\n\\é漢😀", k=random.randint(0, 12))),
    lambda: random.choice(["#N/A", "#DIV/0!", "#REF!"]),
    lambda: dt.datetime(1950, 1, 1) + dt.timedelta(seconds=random.randrange(4 * 10**9)),
    lambda: dt.date(1950, 1, 1) + dt.timedelta(days=random.randrange(40000)),
    lambda: dt.time(random.randrange(24), random.randrange(60), 1),
    lambda: dt.timedelta(seconds=random.randrange(1, 10**6)),
    lambda: dt.datetime(1950, 1, 1) + dt.timedelta(milliseconds=random.randrange(4 * 10**12)),
    lambda: dt.datetime(random.randint(1950, 2050), 12, 31, 23, 59, 59, random.randrange(1000) * 1000),
    lambda: dt.time(0, random.randrange(60), 1, random.randrange(1000) * 1000),
    lambda: dt.timedelta(milliseconds=random.randrange(1, 10**9)),
]


def plain(value):
    if isinstance(value, dt.timedelta):
        seconds, rest = divmod(round(value.total_seconds() * 1000), 1000)
        return f"{seconds // 3600:02}:{seconds // 60 % 60:02}:{seconds % 60:02}.{rest:03}".rstrip("0").rstrip(".")
    if isinstance(value, (dt.datetime, dt.time)):
        return value.isoformat(timespec="milliseconds").rstrip("0").rstrip(".").removesuffix("T00:00:00")
    return value


for number in range(int(sys.argv[3])):
    book = openpyxl.Workbook()
    if number % 2:
        book.epoch = openpyxl.utils.datetime.CALENDAR_MAC_1904
    names = [f"c{i}" for i in range(random.randint(2, 30))]
    book.active.append(names)
    for row in range(random.randint(1, 300)):
        book.active.append([row] + [random.choice(MAKERS)() for _ in names[1:]])
    book.save(f"random-{number}.xlsx")
    with open(f"random-{number}.jsonl", "w") as out:
        for row in openpyxl.load_workbook(f"random-{number}.xlsx").active.iter_rows(min_row=2, values_only=True):
            print(json.dumps(dict(zip(names, map(plain, row)))), file=out)

for name, rows in {
    "title": [["Report"], ["Printed by", "Ada"], [], ["name", "city", "zip"], ["Bo", "Lyon", 69001], ["Cy", "Rom", "?"]],
    "margin": [["name", "city"], ["Ada", "Bonn"], ["Bo", "Lyon", "moved", "ask", "again"], ["Cy", "Oslo"]],
    "notes": [["name", "city"], ["Ada", "Bonn", "called", "no", "retry"], ["Bo", "Rome", "a", "b", "c"], ["Cy", "Oslo"]],
    "notes-title": [["Our customers"], ["name", "city"], ["Ada", "Bonn", "a", "b", "c"], ["Bo", "Rome", "a", "b", "c"],
                    ["Cy", "Oslo", "a", "b", "c"]],
    "notes-headless": [["Ada", 1], ["Bo", "none", "a", "b", "c"], ["Cy", "none", "a", "b", "c"], ["Di", "none"]],
    "two-tables": [["name", "city"], ["Al", "Bonn"], [], ["sku", "qty", "price"], ["x", 1, 2], ["y", 3, 4]],
    "labels": [["Account\uff1a", "DE12"], ["Owner\uff1a", "Ada"], [], ["sku", "qty", "price"], ["x", 1, 2]],
    "printed": [["Printed by", "Ada"], [], ["land", 2024, 2025], ["FR", 5, 6]],
    "indented": [[None, None, "Account:", "DE12"], [None, "# draft"], [], [None, "007", "a,b", "c"], [None, "x", "y", "z"]],
    "days": [["land", dt.date(2024, 1, 1), dt.date(2024, 1, 2)], ["FR", 5, 6]],
    "pandas": [[None, 0, 1], [0, 5, 6], [1, 7, 8]],
    "counting": [[0, 1, 2], [3, 4, 5]],
    "only-numbers": [[1, 2, 3]],
    "only-names": [["id", "name"]],
    "one-row": [["Ada", 1]],
    "headless": [["Ada", 1], ["Bo", 2]],
    "years": [["Sales"], ["land", 2024, 2025], ["FR", 5, 6]],
}.items():
    book = openpyxl.Workbook()
    for row in rows:
        book.active.append(row)
    book.save(f"{name}.xlsx")

for name, rows in {
    "cover": [["Annual report"], [], ["Prepared by:", "Finance"], ["Confidential"]],
    "list": [["email"], ["a@x"]],
    "summary": [["Total sales", "count"], [12, 3]],
}.items():
    book = openpyxl.Workbook()
    for row in rows:
        book.active.append(row)
    data = book.create_sheet("Data")
    for row in [["Sales in May"], [], ["id", "n"], [1, "x"], [], [], [2, "y"]] + [[i, i] for i in range(3, 9000)] + [[0, "z"]]:
        data.append(row)
    book.save(f"{name}.xlsx")


def links(*targets):
    return "<Relationships>%s</Relationships>" % "".join(
        f"<Relationship Target='{to}' Type='urn:x/{kind}' Id='{kind}'/>" for kind, to in targets)


def assemble(name, rows, prolog="", encoding="utf-8", data="x:sheetData"):
    with zipfile.ZipFile(name + ".xlsx", "w", zipfile.ZIP_DEFLATED) as archive:
        for part, text in {
            "_rels/.rels": links(("officeDocument", "/book/main.xml")),
            "book/main.xml": "<workbook xmlns:r='urn:r'><sheets><sheet name='Chart' r:id='chartsheet'/>"
                             "<sheet name='a>b' r:id='worksheet'/></sheets></workbook>",
            "book/_rels/main.xml.rels": links(
                ("chartsheet", "chart.xml"), ("worksheet", "../My%20Sheet.xml"), ("sharedStrings", "texts.xml")),
            "book/Texts.xml": "<sst><si/><si><r><t>a</t></r><r><t/></r><r><t>b</t></r><rPh><t>no</t></rPh></si></sst>",
            "My Sheet.xml": f"{prolog}<x:worksheet xmlns:x='urn:x'><{data}>{rows}</{data}></x:worksheet>",
        }.items():
            with archive.open(part, "w", force_zip64=name == "zip64") as out:
                out.write(text.encode(encoding))


def row(*cells):
    return "<x:row>%s</x:row>" % "".join(f"<x:c t='{kind}'><x:v>{value}</x:v></x:c>" for kind, value in cells)


HEADER = row(("s", 1), ("str", "n"))
ODD = HEADER + "<x:row/><!-- <x:row> -->" + row(("str", "<![CDATA[<1>]]>_xD83D__xDE00_"), ("n", ".5")) \
    + row(("s", 0), ("n", "1234567890123456789")) + row(("n", "NaN"), ("n", "+1E2"))
assemble("odd", ODD)
assemble("utf-16", ODD, encoding="utf-16")
assemble("doctype", HEADER, prolog="<!DOCTYPE x [<!ENTITY a 'b'>]>")
assemble("malformed", HEADER + "<x:row>")
assemble("missing-text", HEADER + row(("s", 7)))
assemble("no-data", HEADER, data="x:other")
assemble("expanding", HEADER + " " * (17 << 20))
zipfile.ZIP64_LIMIT = 0
assemble("zip64", ODD)
