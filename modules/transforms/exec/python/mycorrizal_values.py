"""Converts records between Python values and JSON that names the types which JSON lacks.

A value that was read remembers its text. It is written with that text unless the function replaces it, so it keeps
digits that Python does not have, such as nanoseconds.
"""

import base64
import datetime
import decimal
import json
import operator
import re
import uuid

TYPES_FIELD = "\1types"
FLOAT_DIGITS = 17


class _Float(float):
    __slots__ = ("_text",)


class _Decimal(decimal.Decimal):
    """A Decimal that can also be combined with floats."""


def _define_operator(name):
    inherited = getattr(decimal.Decimal, name)

    def method(self, *operands):
        operands = (decimal.Decimal(repr(float(item))) if isinstance(item, float) else item for item in operands)
        result = inherited(self, *operands)
        return _Decimal(result) if isinstance(result, decimal.Decimal) else result

    setattr(_Decimal, name, method)


for _name in "add sub mul truediv floordiv mod pow".split():
    _define_operator(f"__{_name}__")
    _define_operator(f"__r{_name}__")
for _name in "neg pos abs round eq ne lt le gt ge".split():
    _define_operator(f"__{_name}__")


class _Temporal:
    """Lets code that expects an ISO 8601 string use a date or time as one."""

    def __str__(self):
        return self.__dict__.get("_text") or self.isoformat()

    def __getattr__(self, name):
        if name.startswith("_") or not hasattr(str, name):
            raise AttributeError(f"a date or time has no attribute {name!r}")
        return getattr(str(self), name)

    def __copy__(self):  # The inherited way to copy would lose the text. The value is immutable.
        return self

    def __deepcopy__(self, memo):
        return self

    def __getitem__(self, index):
        return str(self)[index]

    def __contains__(self, text):
        return text in str(self)

    def __add__(self, other):
        return str(self) + other if isinstance(other, str) else super().__add__(other)

    def __radd__(self, other):
        return other + str(self) if isinstance(other, str) else super().__radd__(other)

    def replace(self, *arguments, **fields):
        if arguments and isinstance(arguments[0], str):
            return str(self).replace(*arguments)
        return super().replace(*arguments, **fields)


def _define_comparison(name):
    def method(self, other):
        if isinstance(other, str):
            return getattr(operator, name)(str(self), other)
        return getattr(super(_Temporal, self), name)(other)

    setattr(_Temporal, name, method)


for _name in "eq ne lt le gt ge".split():
    _define_comparison(f"__{_name}__")


class _Date(_Temporal, datetime.date):
    pass


class _Time(_Temporal, datetime.time):
    pass


class _DateTime(_Temporal, datetime.datetime):
    pass


def _read(kind, text, *arguments):
    value = kind(*arguments or (text,))
    value._text = text
    return value


def _read_temporal(kind, text):
    # Before Python 3.11, fromisoformat() needs six digits after the point, and an offset instead of Z.
    normal = re.sub(r"\.(\d+)", lambda match: "." + match[1][:6].ljust(6, "0"), text).replace("Z", "+00:00")
    try:
        return _read(kind.fromisoformat, text, normal)
    except ValueError:  # Python has no year 0 and no time 24:00:00, so they stay strings.
        return text


def _read_float(text):
    return _read(_Float, text)


def _read_number(text):
    """Reads a number as a Decimal if it has more digits than any float."""
    is_long = len(text) > FLOAT_DIGITS and len(re.sub(r"[eE].*|\D", "", text).strip("0")) > FLOAT_DIGITS
    return _read(_Decimal if is_long else _Float, text)


_READERS = {
    "bytes": base64.b64decode,
    "date": lambda text: _read_temporal(_Date, text),
    "time": lambda text: _read_temporal(_Time, text),
    "timestamp": lambda text: _read_temporal(_DateTime, text),
    "decimal": lambda number: _read(_Decimal, getattr(number, "_text", None) or str(number)),
}
_TYPE_NAMES = (
    ((bytes, bytearray, memoryview), "bytes"),
    (datetime.datetime, "timestamp"),
    (datetime.date, "date"),
    (datetime.time, "time"),
    (decimal.Decimal, "decimal"),
    (uuid.UUID, "uuid"),
)
_JSON_TYPES = {str, int, float, _Float, bool, type(None), dict, list}

decode_plain = json.JSONDecoder(parse_float=_read_float).decode
_decode_exact = json.JSONDecoder(parse_float=_read_number).decode
_encode_plain = json.JSONEncoder(allow_nan=False, ensure_ascii=False).encode


def decode_typed(line):
    record = _decode_exact(line)
    for name, kind in record.pop(TYPES_FIELD, {}).items():
        if kind in _READERS:
            record[name] = _READERS[kind](record[name])
    return record


def _type_name(value):
    if type(value) in _JSON_TYPES:
        return None
    return next((name for kinds, name in _TYPE_NAMES if isinstance(value, kinds)), None)


def encode(value):
    if isinstance(value, dict):
        members = (_encode_plain(str(name)) + ":" + encode(item) for name, item in value.items())
        return "{" + ",".join(members) + "}"
    if isinstance(value, (list, tuple)):
        return "[" + ",".join(map(encode, value)) + "]"
    if isinstance(value, (_Float, _Decimal)) and hasattr(value, "_text"):
        return value._text
    kind = _type_name(value)
    if kind == "decimal":
        if not value.is_finite():
            raise ValueError(f"{value} is not a valid field value: a number must be finite")
        return format(value, "f") if abs(value.adjusted()) < 100 else str(value)
    if kind == "bytes":
        value = base64.b64encode(value).decode()
    elif kind:
        value = str(value) if isinstance(value, (_Temporal, uuid.UUID)) else value.isoformat()
    return _encode_plain(value)


def with_types(record):
    types = {str(name): kind for name, kind in zip(record, map(_type_name, record.values())) if kind}
    return {**record, TYPES_FIELD: types} if types else record
