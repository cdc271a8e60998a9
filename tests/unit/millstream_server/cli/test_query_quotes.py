"""Every command that takes a query mentions its curly quotes."""

import shlex

import pytest

from millstream import Producer
from millstream.testing import Cluster
from millstream_server.cli.main import main
from millstream_server.search.logql.errors import LogQLError
from millstream_server.search.logql.syntax.tokens import Tokens

pytestmark = pytest.mark.slow

QUOTED = "\u201cshop\u201d"


@pytest.fixture(scope="module")
def address():
    with Cluster() as cluster:
        with Producer(bootstrap_servers=cluster.bootstrap_servers) as producer:
            producer.send("logs", b"service=shop timed out")
        yield cluster.bootstrap_servers


@pytest.mark.parametrize(
    "command",
    [
        f"search logs {QUOTED}",
        f"search logs NOT {QUOTED}",
        f"alert create r logs {QUOTED} --above 0 --dry-run",
        f"erase logs {QUOTED} --dry-run",
        f"policy create p logs --where service={QUOTED} --drop --dry-run",
        f"parser create p --where service={QUOTED} --pattern '<a> <b>' --dry-run",
        "parser create p --where 'service=\u201ca b\u201d' --pattern '<a> <b>' --dry-run",
        f"sql 'select * from logs where service = {QUOTED}'",
    ],
)
def test_a_command_mentions_the_curly_quotes_of_its_query(command, address, capsys, caplog):
    # The command line changes these levels, and caplog restores them.
    for name in ("millstream", "millstream.reach", "millstream.offsets"):
        caplog.set_level("NOTSET", name)
    main([*shlex.split(command), "-b", address])
    assert "curly quotes" in " ".join("".join(capsys.readouterr()).split())


def test_logql_rejects_curly_quotes_by_name():
    with pytest.raises(LogQLError, match="column 1: curly quotes"):
        Tokens(QUOTED).string()
