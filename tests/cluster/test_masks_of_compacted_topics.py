"""Masks apply to compacted topics. Those of release 0.7.0 do so once they are confirmed."""

import pytest

from millstream import Admin, MillstreamError, NewTopic, Policy, Producer, RejectedRecordError
from millstream_server.cli.main import main
from tests.cluster.embedded_node import EmbeddedNode
from tests.cluster.restored import committed_values
from tests.waiting import wait_until

pytestmark = pytest.mark.slow

CARD = b"4111111111111111"
COMPACT = {"cleanup.policy": "compact"}
CARDS = Policy("cards", "shop.*", mask="card-number")


@pytest.fixture
def start(tmp_path):
    """Returns a function that starts the node again with other settings."""
    nodes = []

    def start(**settings):
        if nodes:
            nodes.pop().stop()
        nodes.append(EmbeddedNode(tmp_path, **settings))
        nodes[0].start()
        return nodes[0].address

    yield start
    nodes[0].stop()


@pytest.fixture
def run(capsys, caplog):
    # The command line changes these levels, and caplog restores them.
    for name in ("millstream", "millstream.reach", "millstream.offsets"):
        caplog.set_level("NOTSET", name)

    def run(address, command):
        code = main([*command.split(), "-b", address])
        return code, " ".join("".join(capsys.readouterr()).split())

    return run


def stored(address, topic, value=CARD, key=b"customer-7"):
    with Producer(bootstrap_servers=address) as producer:
        producer.send(topic, value, key=key).result()
    return list(committed_values(topic, bootstrap_servers=address).values())[-1]


def test_a_new_mask_covers_topics_that_are_or_become_compacted(start, run):
    address = start()
    with Admin(bootstrap_servers=address) as admin:
        admin.create_topics([NewTopic("shop.old", 1, configs=COMPACT), NewTopic("shop.altered", 1)])
        stored(address, "shop.old", b"paid", key=CARD)
        _, printed = run(address, "policy create cards shop.*,shop.old --mask card-number")
        assert "selects these compacted topics: `shop.old`." in printed
        assert "matches a key or a binary part in at least 1 record of `shop.old`" in printed
        run(address, "topic alter-config shop.altered --set cleanup.policy=compact --yes")
        admin.create_topics([NewTopic("shop.created", 1, configs=COMPACT)])
        admin.create_policy(Policy("noise", "shop.*", where="noise", drop=True))
        for topic in ("shop.old", "shop.altered", "shop.created"):
            assert stored(address, topic, b"noise " + CARD) == b"noise MASKED-cards"

        with pytest.raises(RejectedRecordError, match="matches the key"):
            stored(address, "shop.old", b"paid", key=CARD)
        assert stored(address, "shop.old", None, key=CARD) is None
        info = admin.describe_policy("cards")
        assert (info.skipped_topics, info.unconfirmed) == ((), False)
        assert "change the keys of a compacted topic" in info.risks[0]
        assert "change the keys of a compacted topic" in run(address, "health")[1]


def test_an_older_mask_reaches_compacted_topics_after_its_confirmation(start, run):
    address = start(metadata_version_max=17)
    later = Policy("later", "later.*", mask="card-number")
    with Admin(bootstrap_servers=address) as admin:
        admin.apply_policies([CARDS, later])
        assert "confirm" not in run(address, "health")[1]
        admin.create_topics([NewTopic("shop.state", 1, configs=COMPACT)])
        with pytest.raises(MillstreamError, match="need metadata version 18"):
            admin.create_policy(Policy("named", "shop.state", mask="email"))
        assert "finish the upgrade" in run(address, "policy confirm --yes")[1]
        assert stored(address, "shop.state") == CARD
        code, printed = run(address, "health")
        assert (code, "finish the upgrade" in printed) == (2, True)

    address = start()
    with Admin(bootstrap_servers=address) as admin:
        wait_until(lambda: admin.describe_policy("cards").unconfirmed)
        admin.apply_policies([Policy("cards", "shop.*", mask=["card-number", "jwt"])])
        assert stored(address, "shop.state") == CARD
        code, printed = run(address, "health")
        assert (code, "masks skip 1 compacted topic (`shop.state`)" in printed) == (2, True)
        assert "millstream policy confirm cards" in run(address, "policy list")[1]
        assert "compacted topics: `shop.state`" in run(address, "policy confirm --dry-run")[1]
        assert "pass --yes" in run(address, "policy confirm")[1]
        assert admin.describe_policy("cards").skipped_topics == ("shop.state",)

        run(address, "policy confirm --yes")
        admin.create_topics([NewTopic("later.state", 1, configs=COMPACT)])
        assert stored(address, "shop.state") == b"MASKED-cards"
        assert stored(address, "later.state") == b"MASKED-later"
        assert "confirm" not in run(address, "health")[1] + run(address, "policy list")[1]
        assert "nothing to confirm" in run(address, "policy confirm")[1]


def test_compacting_a_topic_with_rewritten_keys_needs_a_confirmation(start, run):
    address = start()
    with Admin(bootstrap_servers=address) as admin:
        admin.create_topics([NewTopic("shop.cards", 1), NewTopic("shop.customers", 1)])
        admin.create_policy(CARDS)
    stored(address, "shop.cards", b'{"key": "other"}', key=b"card:" + CARD)
    stored(address, "shop.customers", b'{"card": "%s"}' % CARD)
    command = "topic alter-config {} --set cleanup.policy=compact"
    code, printed = run(address, command.format("shop.cards"))
    assert code != 0
    assert "rewritten the keys of 1 record" in printed
    assert run(address, command.format("shop.customers"))[0] == 0
    with Admin(bootstrap_servers=address) as admin:
        admin.create_topics([NewTopic("logs.cards", 1)])
        admin.create_policy(Policy("logged", "logs.cards", mask=["card-number"]))
    stored(address, "logs.cards", b"paid", key=b"\x0a\x10" + CARD + b"\x10\x01")
    assert "rewritten the keys of 1 record" in run(address, command.format("logs.cards"))[1]


def test_the_printed_erase_command_omits_compacted_topics(start, run):
    address = start()
    with Admin(bootstrap_servers=address) as admin:
        admin.create_topics([NewTopic("state", 1, configs=COMPACT), NewTopic("orders", 1)])
    stored(address, "state")
    printed = run(address, "policy create cards state,orders --mask card-number")[1]
    assert "of the compacted topic state, send each key again" in printed
    assert "millstream erase" not in printed
    stored(address, "orders", b"bo@shop.org")
    stored(address, "state", b"bo@shop.org")
    assert (
        "millstream erase orders "
        in run(address, "policy test emails state,orders --mask email")[1]
    )
