"""Offset files, as Millstream's commands and Kafka's tool write them."""

import json

import pytest
import yaml

from millstream_server.cli.commands.groups.offset_file import parse_offsets

WANTED = {("a", 0): 5, ("a", 1): 0}
ROWS = [{"topic": "a", "partition": 0, "offset": 5}, {"topic": "a", "partition": 1, "offset": 0}]
COMMITTED = [
    {"topic": "a", "partition": 0, "committedOffset": 5},
    {"topic": "a", "partition": 1, "committedOffset": 0},
    {"topic": "a", "partition": 2, "committedOffset": None},
]


@pytest.mark.parametrize(
    "text",
    [
        json.dumps(ROWS),
        json.dumps([{"groupId": "g", "offsets": COMMITTED}]),
        json.dumps({"groupId": "the copy's name", "offsets": COMMITTED}),
        json.dumps([{"groupId": "h", "offsets": ROWS[:1]}, {"groupId": "g", "offsets": COMMITTED}]),
        "a,0,5\na,1,0\n",
        '"a", 0, 5\r\n\r\n"a", 1, 0\r\n',
        "g,a,0,5\nh,a,0,7\ng,a,1,0\n",
        "\n".join(map(json.dumps, ROWS)),
        yaml.safe_dump([{"groupId": "g", "offsets": COMMITTED}]),
        "a,0,5\na,1,0,\n",
        "a,0,5,,\n,,,,\n  \na,1,0,,\n",
        "sep=;\na;0;5\na;1;0\n",
        "a\t0\t5\ra\t1\t0\r",
        "a:0:5\na:1:0\n",
        "a,0,5\t\t\na,1,0\t\t\n",
        "a 0 5\n# the second partition\na 1 0\na 1 0\n",
        "a,0,5.0\na,1,0.0\n",
        "Thema;Teil;Position\na;0;5\na;1;0\n",
        "Saved on 26 December 2026,,\n\nOffset,Topic,Partition,Lag\n5,a,0,7\n0,a,1,\n",
        "TOPIC  PARTITION  COMMITTED  NEW OFFSET  NOTE\n"
        "a              0          9           5  7 is beyond the end of the log\n"
        "a              1          -           0  -\n",
        "GROUP  TOPIC  PARTITION  CURRENT-OFFSET  LOG-END-OFFSET  LAG\n"
        "g      a      0          5               8               3\n"
        "g      a      1          0               8               8\n"
        "g      a      2          -               8               -\n",
        "GROUP  TOPIC  PARTITION  CURRENT-OFFSET  LAG  HOST              CLIENT-ID\n"
        "g      a      0          5               3    /0:0:0:0:0:0:0:1  app\n"
        "g      a      1          0               8    /10.0.0.1         app:prod:1\n",
        "topic partition offset\na,0,5\na, 1, 0\n",
        "Saved 2026-12-01 10:15:30\ntopic;partition;offset\na;0;5\na;1;0\n",
        "Saved 2026-12-01 10:15:30\na;0;5\na;1;0\n",
        "Offsets of 2 partitions,,\na,0,5\na,1,0\n",
        "a,0,5.0\ntopic,partition,offset\na,1,0.0\n",
    ],
)
def test_offsets_are_found(text: str) -> None:
    assert parse_offsets(text, "g").offsets == WANTED


def test_each_skipped_line_has_a_note() -> None:
    assert parse_offsets("Offsets\ng,a,0,5\ngg,a,1,0\ng,a,2,-\n", "g").notes == [
        "skipped line 1 as a title: 'Offsets'",
        "skipped line 4: it has no committed offset",
        "skipped the offsets of other groups: gg",
    ]


@pytest.mark.parametrize(
    "text",
    [
        "topic,partition,offset\na,2,\na,0,5\na,1,0\n",
        "topic;partition;offset;note\na;2;;new\na;0;5;\na;1;0;\n",
        "topic\tpartition\toffset\na\t2\t\na\t0\t5\na\t1\t0\n",
        "\na,2,\na,0,5\na,1,0\n",
        "g,a,0,5\ng,a,2,,\ng,a,1,0\n",
    ],
)
def test_a_row_with_an_empty_offset_is_skipped_with_a_note(text: str) -> None:
    found = parse_offsets(text, "g")
    assert found.offsets == WANTED
    assert found.notes == ["skipped line 2: it has no committed offset"]


@pytest.mark.parametrize(
    ("text", "why"),
    [
        ("", "no offsets for the group g"),
        ("[]", "no offsets for the group g"),
        ("{", "Expecting"),
        ('[{"topic": "a"}]', "has no topic, partition and offset"),
        ('[{"topic": "a", "partition": 0, "offset": "x"}]', "'x' is not a valid offset"),
        ("a,0,5\nhello\n", "line 2 is not topic,partition,offset"),
        ("a,0,x\na,1,0\n", "line 1: 'x' is not a valid offset"),
        ("a,0,-1\n", "'-1' is not a valid offset"),
        ("a,0\na,1,0\n", "line 1 is not topic,partition,offset"),
        ("a,0,5\nTotal,,\n", "line 2: '' is not a valid partition"),
        ("topic,partition,offset\na,0\n", "line 2 is not a row of the table"),
        ("a,0,5\na,1,1,234\n", "line 2 is not topic,partition,offset"),
        ("a,1,1,234\na,0,5\n", "line 2 is not group,topic,partition,offset"),
        ("a;0;1.234\n", "line 1: '1.234' is not a valid offset"),
        ("a;0;1,2E+06\n", "is not a valid offset"),
        ("a,0,5\na,0,6\n", "line 2: a:0 is listed twice, with the offsets 5 and 6"),
        ("h,a,0,5\n", "no offsets for the group g, only h"),
        ("topic,partition,offset\na,0,1,234\n", "line 2 is not a row of the table"),
        ("TOPIC  PARTITION  END OFFSET\na  0  5\n", "has no column named offset"),
        ('[{"topic": "a", "partition": 0.5, "offset": 1}]', "0.5 is not a valid partition"),
    ],
)
def test_others_are_refused_in_one_sentence(text: str, why: str) -> None:
    with pytest.raises(ValueError, match=why):
        parse_offsets(text, "g")
