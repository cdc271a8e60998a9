"""The detectors find their secrets, and leave ids, times and versions alone."""

import base64
import textwrap
import uuid
from random import Random

import pytest

from millstream_server.logs.entries.reader import EntryReader
from millstream_server.logs.masking.detectors import DETECTORS
from millstream_server.logs.masking.rule import MaskRule
from tests.masked_records import masked_lines
from tests.planted_secrets import with_check_digit

ALL = MaskRule("x", tuple(DETECTORS))
KEY_LINE = base64.b64encode(Random(1).randbytes(48)).decode()


@pytest.mark.parametrize(
    "marked",
    [
        "用户«ann@example.com»登录",
        "LIKE '%«david@example.com»%' OR LIKE '%«4111111111111111»%'",
        "first#012«ann@example.com»#012«10.0.0.1»",
        "«3056 930902 5904» and card_«5555555555554444», «4111+1111+1111+1111»",
        "order 1234 «4111 1111 1111 1111»",
        "Authorization: Basic «YW5uOnNlY3JldA==»",
        "-----BEGIN RSA PRIVATE KEY-----\n«MIIEowIBAAKCAQEAabcdefgh\nijkl==»\n-----END",
        f"PRIVATE KEY-----\nProc-Type: 4,ENCRYPTED\nDEK-Info: DES-CBC,0A\n\n«{KEY_LINE}\nAb==»\n--",
        "https://hooks.slack.com/services/«T0000/B0000/abcdefghijklmnop»",
        "redis://:«p@ss»@cache.example.com:6379/0",
        "mysql --password «hunter2» -h db",
        "Server=db;Pwd=«a,b»;Database=shop",
        'Parameters: {"user"=>{"password"=>"«a b»"}}',
        "user%5Bpassword%5D=«abc»&x=1",
        'token=x(password="«a b»")',
        '{"message":"cut off","password":"«hunt',
        "/«10.0.0.1»:80 «10.0.0.1».51234 > «10.0.0.2».80: ::ffff:«10.0.0.1» «fe80::1»%eth0",
        "map[Accept:[text/html] X-Api-Key:«[key12345678]»]",
        "[('user', 'ann'), ('password', '«a b»'), (b'x-api-key', b'«key12345678»')]",
        '[["accept","*/*"],["authorization","Basic «YW5uOnNlY3JldA==»"],["password","«abc»"]]',
        '[["authorization","«9944b09199c62bcf9418ad84»"]]',
        "{'Authorization': ['Token «9944b09199c62bcf»']}",
        "Command '['false', '--password', '«abc»']' returned non-zero exit status 1.",
        '{"process.command_args":["x","--password","«abc»","--api-key","«key12345678»","y"]}',
        '{"name":"DB_PASSWORD","value":"«abc»"}',
        "env: [{'name': 'DB_PASSWORD', 'value': '«abc»'}]",
        f"«{KEY_LINE}»",
        f"«{KEY_LINE}Ab3dE=»\r",
        f'{{"log":"«{KEY_LINE}»\\n"}}',
        f"2026-01-31T12:00:00.1Z stdout F «{KEY_LINE}»",
        f"Jan 31 12:00:00 web app[7]: «{KEY_LINE}»",
        "update u set password='«hunter2»' where name='a'; args=['«hunter2»', 'a']",
        "SET password = «md5('hunter2')»; args=('«hunter2»',)",
        "UPDATE `u` SET `password` = '«hunter2»'; args=('«hunter2»',)",
        r"""{"sql":"UPDATE u SET \"password\" = '«h\u00e9llo»'","params":["«h\u00e9llo»",1]}""",
        "insert into u(name,password) values('a','«hunter2»'); args=['a', '«hunter2»']",
        """INSERT INTO "u" ("a", "password") VALUES (f(1, ','), '«it''s»'), ('x', '«y»')""",
        "curl -s -u ann:«abc» https://example.com; curl --user 'ann:«a b»' x",
        "mysql -uroot -p«abc» shop; mysqldump -P3306 -p'«a b»' --user=root",
        "postgres://u:«a/bc»@db/x",
    ],
)
def test_a_detector_replaces_exactly_the_marked_text(marked):
    parts = marked.replace("»", "«").split("«")
    expected = "".join("MASKED-x" if index % 2 else part for index, part in enumerate(parts))

    assert masked_lines(ALL, ["".join(parts)]) == [expected]


@pytest.mark.parametrize(
    "line",
    [
        "4111111111111112 0.4111111111111111 4111111111111111.5 a4111111111111111",
        '{"span_id":"4111111111111111","spanId":4111111111111111} span_id=4111111111111111',
        "00-4bf92f3577b34da6a3ce929d0e0e4736-4111111111111111-01",
        "41111111-1111-1111-4111-111111111111",
        '{"version":"1.2.3.4"} Chrome/120.0.0.0 v1.2.3.4 1.2.3.4.5 4.3.2.1.RELEASE 1.2.3.400',
        "12:00:00 2026:12:00:00 00:1a:2b:3c:4d:5e Face::add std::vector",
        "user@1000.service logo@2x.png react@18.2.0 root@db chacha20-poly1305@openssh.com",
        "Failed password for root (using password: YES) PWD=/home/ann password= user=ann",
        'msg="enter password:" user="ann"',
        '{"password":null,"m":"password=","token":"expired","tokens":12345678,"n":1}',
        "Bearer token is missing; unexpected token: }",
        "['username', 'password', 'role'] ['password', 'role'] ('password', 'email')",
        '{"fields":["username","password","role"],"a":"--password","b":"x","token":["expired"]}',
        "['psql', '--no-password', 'shop'] ['mysql', '--password', '--host', 'db']",
        '{"message":"reset password","value":3}',
        "0123456789abcdef" * 4,
        "0123456789ABCDEF" * 4,
        "/api/v1/Customers/12345678/orders/87654321/shipments/12345/label",
        "insert into u(name,password) values(%s,%s) returning 'a', 'b'",
        "curl -s x && docker run -u 1000:1000 y",
        "find /var/lib/mysql -user mysql -print; docker run --name mysql -u 1 -p3306:3306",
        "http://host:8080/a@b postgres://db:5432/x?user=a@b",
        '{"message":"Basic authentication","authorization":"InsufficientPermissions"}',
    ],
)
def test_harmless_text_stays(line):
    assert masked_lines(ALL, [line]) == [line]


@pytest.mark.parametrize(
    ("line", "expected"),
    [
        ('{"header.x-api-key": ["key12345678"]}', '{"header.x-api-key": "MASKED-x"}'),
        ("<QueryDict: {'token': ['a', 'key12345678']}>", "<QueryDict: {'token': 'MASKED-x'}>"),
    ],
)
def test_a_list_with_a_secret_is_replaced_as_a_whole(line, expected):
    assert masked_lines(ALL, [line]) == [expected]


def test_a_named_field_is_masked_in_tuples_arguments_and_objects():
    line = """[('pin', %s)] ['--pin', %s] {"name":"pin","value":%s} ['pin', 'a', 'b']"""

    masked = masked_lines(MaskRule("x", fields=("pin",)), [line % (1234, "'1'", 1234)])

    assert masked == [line % ("'MASKED-x'", "'MASKED-x'", '"MASKED-x"')]


@pytest.mark.parametrize("size_bytes", [48, 121, 1192])
def test_no_line_of_a_private_key_in_a_plain_file_remains(size_bytes):
    body = base64.b64encode(b"0" + Random(1).randbytes(size_bytes - 1)).decode()
    key = "-----BEGIN PRIVATE KEY-----\n%s\n-----END PRIVATE KEY-----"
    file = "started\n" + key % "\n".join(textwrap.wrap(body, 64)) + "\ndone\n"
    reader = EntryReader()

    entries = reader.feed(file.encode(), 1) + reader.finish(1)

    masked = masked_lines(ALL, [entry.value.decode() for entry in entries])
    assert masked == ["started", key % "MASKED-x", "done"]


def test_ids_and_times_stay_even_if_they_pass_luhn():
    random = Random(1)
    lines = []
    for _ in range(1000):
        nanos = str(random.randrange(10**18, 2 * 10**18))
        times = [with_check_digit(nanos[: length - 1]) for length in (10, 13, 16, 19)]
        date = with_check_digit(f"202601311200{nanos[-3:]}")
        digits = with_check_digit(f"4{nanos[5:]}")
        ids = [uuid.UUID(digits * 2), digits * 2, uuid.UUID(int=random.getrandbits(128))]
        lines.append(" ".join(map(str, [*times, date, *ids])))

    assert masked_lines(ALL, lines) == lines
