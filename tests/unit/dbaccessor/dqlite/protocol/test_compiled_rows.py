"""The engine decodes rows exactly as Python does, and refuses all bytes that Python refuses."""

import ctypes
import random
import struct

import pytest

from dbaccessor.dqlite import library_file
from dbaccessor.dqlite.protocol import compiled_rows, wire
from dbaccessor.sql.values import InvalidText
from fakes.fake_node import message, text, words

pytestmark = pytest.mark.skipif(compiled_rows._load() is None, reason="only the engine has engine/src/wire_rows.c")

DONE = b"\xff" * 8
HOSTILE = [DONE, b"\xee" * 8, bytes(8), words(2**64 - 1), words(2**64 - 8), words(2**63), words(2**32), b"\x44" * 8]


def random_value(chance):
    size = chance.choice([0, 1, 7, 8, 9, 40])
    return chance.choice(
        [
            (1, struct.pack("<q", chance.choice([0, -1, 2**63 - 1, -(2**63), 300]))),
            (2, chance.randbytes(8)),
            (3, text("".join(chance.choices("aä\ufffd😀", k=size)))),
            (4, words(size) + chance.randbytes(size) + bytes(-size % 8)),
            (12, words(size) + bytes(chance.choices(b"a\0", k=size)) + bytes(-size % 8)),
            (5, words(0)),
        ]
    )


def random_rows(chance, columns):
    data = b""
    for _ in range(chance.randint(1, 5)):
        types, values = zip(*(random_value(chance) for _ in range(columns)), strict=True)
        nibbles = sum(kind << 4 * column for column, kind in enumerate(types))
        data += nibbles.to_bytes((columns + 15) // 16 * 8, "little") + b"".join(values)
    return data


def decode_response(rows, columns):
    decoder = wire.Decoder()
    decoder.feed(message(7, words(columns) + text("a") * columns + rows + DONE))
    return decoder.next().rows


@pytest.fixture
def in_python(monkeypatch):
    monkeypatch.setattr(compiled_rows, "MIN_BYTES", 2**60)
    return decode_response


def test_valid_rows_have_the_same_values_and_types(in_python):
    chance = random.Random(1)
    for _ in range(300):
        columns = chance.choice([1, 2, 3, 16, 17, 33])
        rows = random_rows(chance, columns)

        assert repr(compiled_rows.decode(rows, columns)) == repr(in_python(rows, columns))


def test_damaged_rows_are_left_to_python_or_decoded_alike(in_python):
    chance = random.Random(2)
    decoded = 0
    for _ in range(3000):
        columns = chance.choice([1, 2, 17])
        rows = bytearray(random_rows(chance, columns))
        at = chance.randrange(len(rows))
        match chance.randrange(4):
            case 0:
                rows[at] = chance.randrange(256)
            case 1:
                rows[at // 8 * 8 : at // 8 * 8 + 8] = chance.choice(HOSTILE)
            case 2:
                del rows[at:]
            case 3:
                columns = chance.choice([0, columns + 1, 2**31, 2**64 - 1])

        if (found := compiled_rows.decode(bytes(rows), columns)) is not None:
            assert repr(found) == repr(in_python(bytes(rows), columns))
            decoded += 1
    assert 100 < decoded < 2000


def test_engine_never_writes_past_its_output_buffer():
    convert = ctypes.PyDLL(library_file.path()).dbaccessor_convert_rows
    convert.argtypes = [ctypes.c_char_p, ctypes.c_size_t, ctypes.c_size_t, ctypes.c_char_p, ctypes.c_size_t]
    rows = random_rows(random.Random(3), 17)
    sizes = set()
    for capacity in range(2 * len(rows)):
        output = ctypes.create_string_buffer(b"x" * (capacity + 64), capacity + 64)

        sizes.add(convert(rows, len(rows), 17, output, capacity))

        assert output.raw[capacity:] == b"x" * 64
    assert len(sizes) == 2  # It has failed, or has written all rows.


def test_a_large_response_needs_no_reader_in_python_unless_a_text_is_invalid(monkeypatch):
    valid = (words(3) + text("a")) * 100
    invalid = decode_response(valid + words(3) + b"\xff" + bytes(7), 1)
    monkeypatch.setattr("dbaccessor.sql.values.readers", None)

    assert decode_response(valid, 1) == invalid[:-1] == (("a",),) * 100
    assert type(invalid[-1][0]) is InvalidText
