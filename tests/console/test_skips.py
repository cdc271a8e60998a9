"""Skipping a record and resetting one partition, in a browser."""

from dataclasses import dataclass

import pytest
from playwright.sync_api import expect

from millstream import Admin, Consumer, NewTopic, Producer, Topic, TopicPartition
from millstream.record import queue_headers
from millstream.record.schema_ids import prefix
from millstream.testing import Cluster
from tests.console.pages import (
    PHONE,
    button,
    cells,
    field,
    lines,
    link,
    open_dialog,
    rows,
    submit,
    visit,
)
from tests.waiting import wait_until


@dataclass
class Claim:
    id: int
    reason: str


@pytest.fixture(scope="module")
def cluster():
    with Cluster(console_enable=True) as cluster:
        yield cluster


@pytest.fixture
def admin(cluster):
    with Admin(bootstrap_servers=cluster.bootstrap_servers) as admin:
        yield admin


def fill(cluster, admin, name, values, committed):
    """Create a topic with two equal partitions, and a group with the same name."""
    admin.create_topics([NewTopic(name, 2)])
    with Producer(bootstrap_servers=cluster.bootstrap_servers) as producer:
        for number, value in enumerate(values):
            for partition in (0, 1):
                producer.send(name, value, b"customer-%d" % number, partition=partition)
    admin.alter_group_offsets(name, {TopicPartition(name, one): committed for one in (0, 1)})


def offsets(admin, name):
    return [known.offset for _, known in sorted(admin.list_group_offsets(name).items())]


def member(cluster, name):
    return Consumer(
        name,
        bootstrap_servers=cluster.bootstrap_servers,
        group_id=name,
        client_id="biller",
        enable_auto_commit=False,
    )


def test_a_skip_lists_and_copies_the_records_that_it_passes_over(page, cluster, admin, problems):
    fill(cluster, admin, "orders", [b"0", b"<b>1</b>", b"\xff\xfe", b'{"total": null}', b"4"], 1)
    with member(cluster, "orders") as consumer:
        wait_until(lambda: consumer.poll(0.1))
        visit(page, "groups/orders")
        dialog = open_dialog(page, "Skip a record of orders:1")
        expect(dialog).to_contain_text("passes over 1 record, and continues at offset 2")
        field(dialog, "Offset of the record").fill("0")
        expect(dialog).to_contain_text("has already passed offset 0")
        field(dialog, "Offset of the record").fill("3")
        expect(rows(dialog, "skipped-records")).to_contain_text(["<b>1</b>", "binary", "total"])
        expect(dialog).to_contain_text("The member biller")
        assert problems() == []
        submit(dialog, "Skip the record", confirm="orders")
        expect(page.get_by_text("Copied 3 records to orders.failed.")).to_be_visible()
        expect(rows(page, "rebalances").first).to_contain_text("had to give up a partition")
    assert offsets(admin, "orders") == [1, 4]


def test_a_skip_shows_typed_records_decoded(page, cluster, admin):
    claims = Topic("claims", Claim)
    admin.create_topics([NewTopic("claims", 1)])
    with Producer(bootstrap_servers=cluster.bootstrap_servers) as producer:
        producer.send(claims, Claim(id=7, reason="broken"))
        producer.send("claims", prefix(99) + b"\x06tea\x88\x0e\xff\xfe")
    admin.alter_group_offsets("claims", {TopicPartition("claims", 0): 0})
    # The first decoding starts a worker, for which a preview waits only briefly.
    admin.describe_record("claims", 0, 0)
    visit(page, "groups/claims")
    dialog = open_dialog(page, "Skip a record of claims:0")
    field(dialog, "Offset of the record").fill("1")
    expect(rows(dialog, "skipped-records")).to_contain_text(
        ['{"id":7,"reason":"broken"}', "Cannot be decoded: the schema 99 is not registered"]
    )


@pytest.mark.full
@pytest.mark.parametrize("name", ["returns", "warehouse.europe.shipments.delayed"])
def test_the_skip_buttons_are_in_view_on_a_phone(page, cluster, admin, name):
    fill(cluster, admin, name, [b"x"] * 2_000, 1)
    page.set_viewport_size(PHONE)
    visit(page, f"groups/{name}")
    box = button(page, f"Skip a record of {name}:1").bounding_box()
    assert box["x"] + box["width"] <= PHONE["width"]
    expect(page.get_by_text("Retention may delete")).to_have_count(0)


def test_a_record_is_skipped_from_its_own_page(page, cluster, admin, problems):
    fill(cluster, admin, "payments", [b"x"] * 4, 1)
    visit(page, "records/payments", partition=0, offset=2)
    expect(button(page, "Skip for payments")).to_be_visible()
    assert problems() == []
    dialog = open_dialog(page, "Skip for payments")
    expect(rows(dialog, "skipped-records")).to_have_count(2)
    field(dialog, "First copy the records to the dead-letter topic").uncheck()
    submit(dialog, "Skip the record", confirm="payments")
    expect(rows(page, "readers")).to_contain_text("Passed")
    expect(button(page, "Skip for payments")).to_have_count(0)
    assert offsets(admin, "payments") == [3, 1]
    assert "payments.failed" not in [topic.name for topic in admin.list_topics()]


def test_a_long_skip_needs_a_new_preview_after_a_commit(page, cluster, admin):
    fill(cluster, admin, "long", [b"x"] * 10_100, 0)
    visit(page, "groups/long")
    dialog = open_dialog(page, "Skip a record of long:0")
    field(dialog, "Offset of the record").fill("10050")
    expect(dialog).to_contain_text("omits the records from offset 500 to 10,049")
    admin.alter_group_offsets("long", {TopicPartition("long", 0): 7})
    dialog.get_by_label("to confirm").fill("long")
    button(dialog, "Skip the record").click()
    expect(dialog).to_contain_text("has changed from 0 to 7")
    expect(dialog).to_contain_text("from offset 507")
    submit(dialog, "Skip the record", confirm="long")
    expect(page.get_by_text("Copied 10,044 records to long.failed.")).to_be_visible()
    assert offsets(admin, "long") == [10_051, 0]


def test_one_partition_is_reset_while_the_group_has_a_member(page, cluster, admin):
    fill(cluster, admin, "carts", [b"x"] * 9, 5)
    with member(cluster, "carts") as consumer:
        wait_until(lambda: consumer.poll(0.1))
        visit(page, "groups/carts")
        dialog = open_dialog(page, "Reset offsets")
        expect(dialog).to_contain_text("Stop the group’s 1 member first.")
        field(dialog, "Partition").select_option("carts:1")
        field(dialog, "Reset to").select_option(label="The beginning: read everything again")
        expect(cells(rows(dialog, "preview"))).to_have_text(["carts:1", "5", "0", "-5"])
        submit(dialog, "Reset the offsets", confirm="carts")
    assert offsets(admin, "carts") == [5, 0]


@pytest.mark.full
def test_a_group_links_to_its_own_dead_letters(page, cluster, admin):
    fill(cluster, admin, "refunds", [b"x"], 0)
    parked = NewTopic("parked", 1, configs={"dead.letter.sources": "other,refunds"})
    admin.create_topics([NewTopic("refunds.failed", 1), parked])
    letters = [("refunds.failed", "refunds"), ("parked", "refunds"), ("parked", "audit")]
    with Producer(bootstrap_servers=cluster.bootstrap_servers) as producer:
        for topic, group in letters:
            producer.send(topic, f"{group} in {topic}", headers={queue_headers.GROUP: group})
    visit(page, "groups/refunds")
    link(page, "Show dead letters").click()
    expect(lines(page)).to_have_count(2)
    expect(lines(page).filter(has_text="refunds in")).to_have_count(2)
