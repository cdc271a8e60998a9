"""The console's pages for topics, groups and the cluster, in a browser."""

import re

import pytest
from playwright.sync_api import expect

from millstream import Admin, Consumer, NewTopic, Producer, TopicPartition
from millstream.testing import Cluster
from tests.console.pages import (
    button,
    cells,
    definition,
    field,
    heading,
    lines,
    link,
    messages,
    numbered,
    open_dialog,
    rows,
    submit,
    visit,
)
from tests.waiting import wait_until

# Node 1 has the metadata and the groups. The first broker serves the page.
OWN_BROKER, OTHER_BROKER = 2, 4


@pytest.fixture(scope="module")
def cluster():
    with Cluster(brokers=3, console_enable=True) as cluster:
        yield cluster


@pytest.fixture
def admin(cluster):
    with Admin(bootstrap_servers=cluster.bootstrap_servers) as admin:
        yield admin


@pytest.fixture
def producer(cluster):
    with Producer(bootstrap_servers=cluster.bootstrap_servers) as producer:
        yield producer


def fill(admin, producer, topic, count):
    """Create a topic with one partition and some records, and return the partition."""
    admin.create_topics([NewTopic(topic, 1)])
    for number in range(count):
        producer.send(topic, f"line {number}")
    producer.flush()
    return TopicPartition(topic, 0)


@pytest.mark.full
def test_a_topic_is_created_after_an_invalid_name_was_rejected(page, admin):
    visit(page, "topics")
    dialog = open_dialog(page, "Create a topic")
    field(dialog, "Name").fill("no spaces")
    field(dialog, "Partitions").fill("2")
    field(dialog, "Keep records for").select_option(label="1 day")
    button(dialog, "Create the topic").click()
    expect(dialog.get_by_role("alert")).to_contain_text("name")
    field(dialog, "Name").fill("created")
    submit(dialog, "Create the topic")
    expect(heading(page, "created")).to_be_visible()
    expect(page.get_by_text("The topic has no records.")).to_be_visible()
    link(page, "Overview").click()
    expect(rows(page, "partitions")).to_contain_text(["Leader", "Leader"])
    assert admin.describe_configs(["created"])["created"]["retention.ms"].value == "86400000"
    link(page.get_by_role("main"), "Topics").click()
    field(page, "Filter by name").fill("creat")
    expect(cells(rows(page, "topics"))).to_contain_text(["created", "2", "3"])


@pytest.mark.full
def test_a_setting_shows_its_origin_and_can_be_changed_and_removed(page, admin):
    admin.create_topics(["tuned"])
    visit(page, "topics/tuned")
    link(page, "Settings").click()
    policy = rows(page, "settings").filter(has=button(page, "Change cleanup.policy"))
    expect(cells(policy).nth(2)).to_have_text("Default")
    row = rows(page, "settings").filter(has=button(page, "Change retention.ms"))
    expect(cells(row).nth(2)).to_have_text("Cluster")
    dialog = open_dialog(page, "Change retention.ms")
    field(dialog, "Value").fill("2 hours")
    field(dialog, "Type tuned to confirm").fill("tuned")
    button(dialog, "Save").click()
    expect(dialog).to_contain_text("must be a duration such as")
    field(dialog, "Value").fill("2h")
    expect(dialog).not_to_contain_text("must be a duration")
    submit(dialog, "Save", confirm="tuned")
    expect(cells(row)).to_contain_text(["retention.ms", "2 h", "This topic"])
    assert admin.describe_configs(["tuned"])["tuned"]["retention.ms"].value == "7200000"
    open_dialog(page, "Change retention.ms").get_by_role("checkbox").check()
    submit(dialog, "Save", confirm="tuned")
    expect(cells(row).nth(2)).to_have_text("Cluster")


def test_a_lower_retention_shows_how_much_it_deletes(page, admin, producer):
    fill(admin, producer, "shortened", 3)
    visit(page, "topics/shortened?tab=settings")
    dialog = open_dialog(page, "Change retention.ms")
    field(dialog, "Value").fill("1")
    expect(dialog).to_contain_text(re.compile(r"deletes about \d+ B of records \(3 offsets\)"))


def test_compaction_shows_the_records_whose_keys_a_mask_has_rewritten(page, admin, producer):
    admin.create_topics([NewTopic("merged", 1)])
    for key in ("MASKED-cards", "MASKED-cards", "ann"):
        producer.send("merged", "paid", key=key).result()
    visit(page, "topics/merged?tab=settings")
    dialog = open_dialog(page, "Change cleanup.policy")
    field(dialog, "Value").fill("compact")
    expect(dialog).to_contain_text("A mask has rewritten the keys of 2 records.")


@pytest.mark.full
def test_a_record_is_sent_to_an_added_partition(page, admin):
    admin.create_topics([NewTopic("grown", 1)])
    visit(page, "topics/grown", tab="overview")
    dialog = open_dialog(page, "Add partitions")
    field(dialog, "New total").fill("3")
    submit(dialog, "Add the partitions", confirm="grown")
    expect(rows(page, "partitions")).to_have_count(3)
    open_dialog(page, "Send a record")
    typed = {"Value": "hello", "Key": "greeting", "Partition": "2", "Headers": "from=console"}
    for label, text in typed.items():
        field(dialog, label).fill(text)
    submit(dialog, "Send")
    link(page, "Search and chart").click()
    lines(page).click()
    shown = {"message": "hello", "key": "greeting", "partition": "2", "headers.from": "console"}
    for name, value in shown.items():
        expect(definition(page, name)).to_have_text(value)


def test_a_count_that_includes_aborted_records_and_markers_is_labeled_as_offsets(
    page, cluster, admin
):
    admin.create_topics([NewTopic("transacted", 1)])
    with Producer(bootstrap_servers=cluster.bootstrap_servers, transactional_id="t") as producer:
        producer.init_transactions()
        for finish in (producer.abort_transaction, producer.commit_transaction):
            producer.begin_transaction()
            producer.send_and_wait("transacted", "line")
            finish()
    hint = re.compile("transaction markers and aborted or compacted records")
    visit(page, "topics", filter="transacted")
    expect(page.get_by_role("columnheader").nth(3)).to_have_text("Offsets")
    expect(page.get_by_role("columnheader").nth(3)).to_have_attribute("title", hint)
    expect(cells(rows(page, "topics")).nth(3)).to_have_text("4")
    visit(page, "topics/transacted", tab="overview")
    expect(definition(page, "Offsets")).to_have_text("4")
    expect(page.get_by_text(hint)).to_be_visible()
    expect(open_dialog(page, "Delete")).to_contain_text("its records (4 offsets, ")


def test_trimming_deletes_the_records_that_its_preview_counts(page, admin, producer):
    fill(admin, producer, "trimmed", 5)
    visit(page, "topics/trimmed", tab="overview")
    expect(definition(page, "Offsets")).to_have_text("5")
    dialog = open_dialog(page, "Trim")
    expect(dialog).to_contain_text("There are no such records.")
    button(dialog, "All records").click()
    expect(dialog).to_contain_text("This deletes the records at 5 of 5 offsets")
    producer.send_and_wait("trimmed", "line 5")
    submit(dialog, "Delete the records", confirm="trimmed")
    expect(definition(page, "Offsets")).to_have_text("1")
    link(page, "Search and chart").click()
    expect(messages(page)).to_have_text(numbered(5))


def test_a_topic_is_deleted_only_after_its_name_is_typed(page, admin):
    admin.create_topics(["doomed", "spared"])
    visit(page, "topics/doomed")
    submit(open_dialog(page, "Delete"), "Delete the topic", confirm="doomed")
    expect(link(page, "spared")).to_be_visible()
    expect(link(page, "doomed")).to_have_count(0)
    wait_until(lambda: "doomed" not in [topic.name for topic in admin.list_topics()])
    page.go_back()
    expect(heading(page, "There is no such topic")).to_be_visible()


@pytest.mark.full
def test_a_lagging_group_shows_its_members_and_is_reset_once_they_have_left(
    page, cluster, admin, producer
):
    partition = fill(admin, producer, "orders", 50)
    admin.alter_group_offsets("billing", {partition: 8})
    with Consumer(
        "orders",
        bootstrap_servers=cluster.bootstrap_servers,
        group_id="billing",
        client_id="biller",
        enable_auto_commit=False,
    ) as consumer:
        wait_until(lambda: consumer.poll(0.1))
        visit(page, "groups")
        row = rows(page, "groups").filter(has_text="billing")
        expect(cells(row)).to_contain_text(["billing", "Stable", "1", "orders", "42"])
        link(row, "billing").click()
        expect(definition(page, "Lag")).to_have_text("42")
        expect(cells(rows(page, "partitions"))).to_contain_text(["orders:0", "biller", "8", "50"])
        expect(cells(rows(page, "members"))).to_contain_text(["biller", "orders: 0"])
        expect(rows(page, "rebalances").first).to_contain_text(re.compile("biller .* joined"))

        dialog = open_dialog(page, "Reset offsets")
        expect(dialog).to_contain_text("skips 42 records")
        expect(dialog).to_contain_text("Stop the group’s 1 member first.")
        dialog.get_by_label("to confirm").fill("billing")
        expect(button(dialog, "Reset the offsets")).to_be_disabled()
        button(dialog, "Cancel").click()
    expect(rows(page, "rebalances").first).to_contain_text(re.compile("biller .* left"))

    open_dialog(page, "Reset offsets")
    field(dialog, "Reset to").select_option(label="A number of records before the end")
    field(dialog, "Records in each partition").fill("10")
    expect(cells(rows(dialog, "preview"))).to_have_text(["orders:0", "8", "40", "+32"])
    assert admin.list_group_offsets("billing")[partition].offset == 8
    submit(dialog, "Reset the offsets", confirm="billing")
    expect(definition(page, "Lag")).to_have_text("10")
    assert admin.list_group_offsets("billing")[partition].offset == 40


@pytest.mark.full
def test_a_group_with_markup_in_its_id_is_shown_as_text_and_can_be_deleted(page, admin, producer):
    name, shown = "<img src=x>a/b?c+%41#\u202eevil", r"<img src=x>a/b?c+%41#\u202eevil"
    admin.alter_group_offsets(name, {fill(admin, producer, "marked", 3): 1})
    visit(page, "groups")
    link(page, shown).click()
    page.reload()
    expect(heading(page, shown)).to_be_visible()
    expect(definition(page, "Lag")).to_have_text("2")
    dialog = open_dialog(page, "Delete")
    expect(page.get_by_role("main").locator("img")).to_have_count(0)
    assert "\u202e" not in page.locator("html").text_content()
    submit(dialog, "Delete the group", confirm=shown)
    assert name not in [group.group_id for group in admin.list_groups()]


@pytest.mark.full
def test_the_health_names_the_command_for_a_topic_with_too_few_replicas(page, admin):
    admin.create_topics([NewTopic("single", 1, 1)])
    try:
        visit(page, "cluster")
        health = page.get_by_role("region", name="Health")
        expect(health).to_contain_text("1 topic has fewer than 3 replicas (single)")
        expect(health.locator("code")).to_have_text("millstream cluster replicate")
    finally:
        admin.delete_topics(["single"])


@pytest.mark.full
def test_the_metadata_quorum_is_accessible_and_fits_on_a_phone(page, problems):
    visit(page, "cluster")
    expect(rows(page, "voters")).to_contain_text(["Leader"])
    assert problems() == []


@pytest.mark.full
def test_a_stopped_broker_is_named_by_the_health_and_the_partition_picture(page, cluster, admin):
    admin.create_topics([NewTopic("replicated", 3)])
    visit(page, "cluster")
    health = page.get_by_role("region", name="Health")
    expect(health).to_contain_text("The cluster is healthy.")
    statuses = rows(page, "nodes").locator("td:nth-child(2)")
    expect(statuses).to_have_text(["Up"] * 4)
    expect(rows(page, "voters")).to_contain_text(["Leader"])
    cluster.kill(OTHER_BROKER)
    try:
        expect(health).to_contain_text(re.compile(rf"(broker|node) {OTHER_BROKER}\b", re.I))
        expect(statuses).to_have_text(["Up", "Up", "Up", "Down"])
        expect(page.get_by_role("img", name="has problems")).to_be_visible()
        link(page, "Topics").click()
        expect(rows(page, "topics").filter(has=link(page, "replicated"))).to_contain_text(
            "3 under-replicated"
        )
        link(page, "replicated").click()
        link(page, "Overview").click()
        expect(page.get_by_role("columnheader").nth(4)).to_have_text(f"Broker {OTHER_BROKER}")
        replicas = rows(page, "partitions").locator("td:nth-child(5)")
        expect(replicas).to_contain_text(["Down"] * 3)
        expect(rows(page, "partitions")).to_contain_text(["2 of 3"] * 3)
    finally:
        cluster.restart(OTHER_BROKER)
    expect(replicas).to_have_text([re.compile("In sync|Leader")] * 3)


@pytest.mark.full
@pytest.mark.parametrize("fault", ["stop", "kill"])
def test_a_live_tail_loses_no_line_when_its_broker_restarts(page, cluster, admin, producer, fault):
    topic = f"tail-{fault}"

    def send(numbers):
        for number in numbers:
            producer.send_and_wait(topic, f"line {number}", partition=number % 3)

    def expect_lines(count):
        expect(lines(page)).to_have_count(count)
        assert sorted(messages(page).all_inner_texts()) == [f"line {one}" for one in range(count)]

    admin.create_topics([NewTopic(topic, 3)])
    visit(page, "logs", topics=topic, live=1)
    expect(heading(page, "Waiting for new lines")).to_be_visible()
    page.evaluate("window.isSameDocument = true")
    send(range(3))
    expect_lines(3)
    banner = page.get_by_role("alert").filter(has_text="Reconnecting")
    getattr(cluster, fault)(OWN_BROKER)
    try:
        send(range(3, 6))
        expect(banner).to_be_visible()
    finally:
        cluster.restart(OWN_BROKER)
    send(range(6, 9))
    expect_lines(9)
    expect(banner).to_have_count(0)
    link(page, "Topics").click()
    expect(link(page, topic)).to_be_visible()
    assert page.evaluate("window.isSameDocument")
