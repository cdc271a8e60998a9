"""The bulk decoder returns exactly the objects that need no help from the line parser."""

import json
from random import Random

import pytest

from millstream_server.logs.fields.bulk.members.json_decoding import decode_objects

ODD_LINES = (b'{"k0":1,"k0":2}', b'{"k0":"\\u001b[31mred"}', b'{"k0":', b"12:00 text")


@pytest.mark.parametrize("key_count", [1, 500])
def test_odd_lines_are_left_to_the_parser_anywhere_among_many(key_count):
    values = [b'{"k%d":"at 12:%d"}' % (row % key_count, row) for row in range(1000)]
    odd_rows = sorted({0, 255, 256, 999, *Random(1).sample(range(1000), 16)})
    for number, row in enumerate(odd_rows):
        values[row] = ODD_LINES[number % len(ODD_LINES)]
    objects, rows = decode_objects(values)
    assert rows.tolist() == [row for row in range(1000) if row not in odd_rows]
    for index, row in enumerate(rows):
        assert objects.objects[index] == json.loads(values[row])


def test_a_rare_long_member_is_decoded_with_the_other_lines():
    values = [b'{"message":"ok"}'] * 1000
    values[3] = b'{"message":"failed","exception":"KeyError"}'
    objects, rows = decode_objects(values)
    assert len(rows) == len(values)
    assert objects.values("exception")[3] == "KeyError"
