"""Passwords in calls, literals, SQL and commands are masked whole, also within wrappers."""

import json

import pytest

from millstream_server.logs.masking.detectors import DETECTORS
from millstream_server.logs.masking.rule import MaskRule
from tests.masked_records import masked_lines
from tests.planted_secrets import WRAPPERS, unwrapped, wrapped

PASSWORD = MaskRule("x", ("password",))
CHAINS = [[], *([name] for name in WRAPPERS), ["logfmt", "docker"], ["python-bytes", "php-json"]]
COMMANDS = [
    ["mysqldump", "-u", "root", "-p«hunter2»", "shop"],
    ["/usr/bin/mariadb", "-p«hunter2»", "--user=root"],
    ["curl", "-s", "-u", "ann:«hunter2»", "localhost"],
    ["curl", "--user", "ann:«hunter2»", "-d", "x" * 500],
    ["redis-cli", "-p", "6379", "-a", "«hunter2»", "ping"],
    ["redis-cli", "--pass", "«hunter2»", "ping"],
    ["sshpass", "-p", "«hunter2»", "ssh", "-p", "22", "db"],
    ["sshpass", "-v", "-p«hunter2»", "ssh", "db", "mysql", "-uroot", "-p«other»", "shop"],
    ["docker", "login", "-u", "ann", "-p", "«hunter2»", "registry"],
    ["sudo", "docker", "exec", "db", "mysql", "-uroot", "--password=«hunter2»", "shop"],
]


def assert_masks_marked_text(marked, rule=PASSWORD):
    parts = marked.replace("»", "«").split("«")
    expected = "".join("MASKED-x" if index % 2 else part for index, part in enumerate(parts))

    masked = masked_lines(rule, [wrapped("".join(parts), chain) for chain in CHAINS])

    for line, chain in zip(masked, CHAINS, strict=True):
        assert unwrapped(line, chain) == expected, chain
    assert masked_lines(rule, masked) == masked


@pytest.mark.parametrize(
    "marked",
    [
        "WHERE password = «md5( 'secret' )» AND id = 1",
        "WHERE password = «md5 ('my secret')» AND id = 1",
        "SET password = «crypt('my horse battery', gen_salt('bf'))» WHERE id = 1",
        "SET password = «crypt(\n  'a) b',\n  gen_salt('bf')\n)», name = 'ann'",
        "SET password_hash = «crypt('secret', gen_salt('bf'))»",
        "User(password=«SecretStr('a b')», name='ann')",
        'password=«Some("a) b")» user="ann"',
        'password=«new String("a b")» n=1',
        "password=«Secret{value='a b'}» n=1",
        "password=«Secret(rb'a) b')» n=1",
        "password=«Secret(a b)» n=1",
        "password=«Xk(9z» user=ann agent=(none)",
        "SET password = E'«my secret»', name = 'ann'",
        "SET password = N'«my secret»' WHERE id = 1",
        "SET password = _utf8mb4'«my secret»' WHERE id = 1",
        "SET password = '«it''s my secret»' WHERE id = 1",
        "SET password = $$«my secret»$$ WHERE id = 1",
        """password=b'«a b»' pwd=r"«a b»" passwd=rb'«a b»' [('password', r'«a b»')]""",
        "password=«e'a'bc» pwd=«$argon2id$v19$abc» n=1",
        "CREATE USER bob PASSWORD E'«my secret»' LOGIN",
        "CREATE USER bob PASSWORD $$«it's a secret»$$ LOGIN",
        "CREATE USER bob PASSWORD $pw$«a$$b»$pw$ LOGIN",
        "CREATE USER bob IDENTIFIED BY N'«my secret»';",
        "SET pw = crypt('«my secret»', gen_salt('bf'))",
        "SET PASSWORD FOR bob = PASSWORD('«my secret»')",
        "INSERT INTO u (id, password_hash, a) VALUES ($1, $$«a, b»$$, 'c'), (2, E'«a b»', 'c')",
        "get(url, auth=('ann', '«a b»'), timeout=3)",
        """{'auth': ('ann', "«it's»")} HTTPBasicAuth("ann", "«a b»")""",
        '{"auth": ["ann", "«a b»"], "n": 1}',
        "args ['mysql', '-P', 3306, PosixPath('/a'), b'-uroot', b'-p«a b»', ''] failed",
    ],
)
def test_a_password_is_masked_whole(marked):
    assert_masks_marked_text(marked)


@pytest.mark.parametrize(
    ("line", "expected"),
    [
        (r"PASSWORD E'it\'s a secret' LOGIN", "PASSWORD E'MASKED-x' LOGIN"),
        ("{'password': SecretStr('a b'), 'n': 1}", "{'password': 'MASKED-x', 'n': 1}"),
        ("[('password', SecretStr('a b'))]", "[('password', 'MASKED-x')]"),
        ("SET password = crypt('cut off in the mid", "SET password = MASKED-x"),
        ("['sshpass', '-p', 'cut off in", "['sshpass', '-p', 'MASKED-x"),
        ('msg="password=x" user="ann"', 'msg="password=MASKED-x" user="ann"'),
    ],
)
def test_a_password_with_unusual_or_missing_quotes_is_masked(line, expected):
    assert masked_lines(PASSWORD, [line]) == [expected]


def test_a_call_with_a_key_among_its_arguments_is_masked_whole():
    marked = "api_key=«SecretStr('key12345678')» api_key=getenv('API_KEY') api_key=r'«key1234567»'"

    assert_masks_marked_text(marked, MaskRule("x", ("api-key",)))


@pytest.mark.slow
@pytest.mark.parametrize("command", COMMANDS, ids=lambda command: " ".join(command[:2]))
def test_a_command_loses_its_password_as_a_line_and_as_a_list(command):
    assert_masks_marked_text(" ".join(command))
    assert_masks_marked_text(f"[{', '.join(command)}]")
    spaced = [word.replace("hunter2", "a b; c") for word in command]
    assert_masks_marked_text(f"Command '{spaced}' returned non-zero exit status 2.")
    assert_masks_marked_text(json.dumps({"args": spaced}, ensure_ascii=False, indent=8))
    assert_masks_marked_text(f"ran {json.dumps(spaced, ensure_ascii=False, separators=(',', ':'))}")


def test_an_array_of_arguments_stays_valid_json():
    line = json.dumps([["sshpass", "-p", 'a"\\é'], ["redis-cli", "-a", 1], "curl', '-ua:", "b'"])

    [masked] = masked_lines(PASSWORD, [line])

    assert json.loads(masked) == [["sshpass", "-p", "MASKED-x"], *json.loads(line)[1:]]


@pytest.mark.parametrize(
    "line",
    [
        "sshpass -f file ssh -p 22 db; docker run -p 80:80 web; redis-cli ping && ls -a x",
        "docker login -u ann --password-stdin registry",
        "['mysql', '-u', 'root', '-p', 'shop'] ['curl', 'localhost'], ['id', '-u', 'a:b']",
        "['docker', 'run', '--name', 'mysql', '-u', '1', '-p3306:3306']",
        '{"args": ["redis-cli", "-a", "", "ping"], "oauth": ["read", "write"]}',
        "auth=('a', 'b', 'c') encrypt('text') check_password('ann') password $1 or $2",
    ],
)
def test_similar_text_without_a_password_stays(line):
    assert_masks_marked_text(line, MaskRule("x", tuple(DETECTORS)))
