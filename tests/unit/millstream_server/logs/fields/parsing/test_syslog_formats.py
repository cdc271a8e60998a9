"""The header of a syslog message is read whichever device wrote it, and its text cannot undo it."""

from itertools import product

import pytest

from millstream_server.logs.fields.core_fields import interpret
from millstream_server.logs.fields.extraction.parsed_line import ParsedLine
from millstream_server.logs.fields.own_values.line_field import LineField
from tests.fakes.odd_lines import Records, check_extraction

BSD = "Jan 31 12:00:00"
ISO = "2026-01-31T12:00:00+00:00"
LINK = "%LINK-3-UPDOWN: down"
# The host and the service of lines that have the message "down" and the level error.
HEADERS = {
    f"<27>1 {ISO} web cart 7 - -  down": ("web", "cart"),
    f'<30>1 {ISO} web cart 7 - [a@1 b="]"][c@1]  ERROR down': ("web", "cart"),
    f"<30>{BSD} web cart:  ERROR down": ("web", "cart"),
    f"<187>1 {ISO} d.1a app web.1 - down": ("d.1a", "app"),
    f"<190>1 {ISO} d.1a app web.1 - [ERROR] down": ("d.1a", "app"),
    f"<187>237: *{BSD}.295: {LINK}": ("", ""),
    f"<187>237: sw1: 000012: .Jan 31 2026 12:00:00 CET: {LINK}": ("sw1", ""),
    f"<187>237: 10.0.0.1: 3w2d: {LINK}": ("10.0.0.1", ""),
    f"<187>237: sw1: {LINK}": ("sw1", ""),
    f"<187>{BSD} UTC: {LINK}": ("", ""),
    f"<187>9: r1 RP/0/RP0/CPU0:{BSD}.1 UTC: ifmgr[2]: %PKT-LINK-3-UPDOWN : down": ("r1", "ifmgr"),
    f"<187>: 2026 {BSD} UTC: {LINK}": ("", ""),
    f"<187>nx1: 2026 {BSD} UTC: {LINK}": ("nx1", ""),
    f"2026 {BSD} nx1 {LINK}": ("nx1", ""),
    "<163>Jan 31 2026 12:00:00: %ASA-3-106014: down": ("", ""),
    "<163>Jan 31 2026 12:00:00 fw : %ASA-3-106014: down": ("fw", ""),
    f"<163>{ISO}: %FTD-3-106014: down": ("", ""),
    f"{ISO} sw1 237: *{BSD}: {LINK}": ("sw1", ""),
    f"<187>1 {ISO} sw1 237 - - -  *{BSD}: {LINK}": ("sw1", ""),
    f"<27>{BSD} 2026 mx1 rpd[7]: %DAEMON-3-RPD_DOWN: down": ("mx1", "rpd"),
    f"<27>{BSD} U6LR,0011223344aa,v6.5.1: hostapd[7]: down": ("", "hostapd"),
    f"<27>{BSD} hall 0011223344aa,U6-LR-6.5.1+7: hostapd: down": ("hall", "hostapd"),
    f"<27>{BSD} filterlog[7]: down": ("", "filterlog"),
    f"{BSD} box daemon.err dnsmasq[7]: down": ("box", "dnsmasq"),
    f"{BSD} gw ipsec,error down": ("gw", ""),
    '<187>date=2026-01-31 time=12:00:00 devname="fw" level="error" msg="down"': ("", ""),
    f"{BSD} web sshd(pam_unix)[1]: error: down": ("web", "sshd(pam_unix)"),
    f"{BSD} mac Tea Timer[7]: error: down": ("mac", "Tea Timer"),
    f"{BSD} web syslogd 1.5.0: error: down": ("web", "syslogd"),
}
LEVELS = [
    (27, "success: 0, failed: 12", "ERROR"),
    (27, "cannot switch to level=debug", "ERROR"),
    (28, "Info: 3 missing", "WARNING"),
    (26, "ERROR no stock", "CRITICAL"),
    (3, "INFO: task blocked", "ERROR"),
    (27, "fatal: no stock", "CRITICAL"),
    (27, "INFO:root:started", "INFO"),
    (27, "[info] started", "INFO"),
    (27, "level=debug port=80", "DEBUG"),
    (30, "debug: started", "DEBUG"),
]
HOST_PAIRS = ["connecting to host=db", "msg=connecting host=db", "hostname=db"]
ADDRESS = [("host", b"10.0.0.7")]


def line_of(text, headers=()):
    return ParsedLine("", None, text.encode(), headers)


@pytest.mark.parametrize("text", HEADERS)
def test_the_header_of_a_device_gives_its_host_and_its_service(text):
    shown = interpret(line_of(text))
    assert (shown.host, shown.service) == HEADERS[text]
    assert (shown.level, shown.message) == ("ERROR", "down")


def test_the_job_after_the_tag_of_launchd_stays_in_the_message():
    shown = interpret(line_of(f"{BSD} mac launchd[1] (org.tea[7]): down"))
    assert (shown.service, shown.pid, shown.message) == ("launchd", 1, "(org.tea[7]): down")


@pytest.mark.parametrize("message", ["[a1-b2] GET /", "-----> build", "[a b=c] d", '[a b="c] d'])
def test_text_that_is_not_structured_data_stays_in_the_message(message):
    assert interpret(line_of(f"<190>1 {ISO} web app 7 - {message}")).message == message


@pytest.mark.parametrize(("priority", "message", "level"), LEVELS)
def test_only_the_level_of_a_logger_lowers_a_severe_priority(priority, message, level):
    assert interpret(line_of(f"<{priority}>{BSD} web cart: {message}")).level == level


@pytest.mark.parametrize("message", HOST_PAIRS)
def test_a_pair_is_found_but_does_not_replace_the_host_of_the_sender(message):
    named = line_of(f"<30>{BSD} web cart: {message}")
    unnamed = line_of(f"<30>{BSD} cart: {message}", ADDRESS)
    for line, host in ((named, "web"), (unnamed, "10.0.0.7")):
        assert LineField("host").read(line).own_texts == [interpret(line).host] == [host]
        assert "db" in LineField("host").read(line).texts(with_mentions=True)


def test_the_facility_is_a_field_but_not_a_word():
    line = line_of(rf"<38>{BSD} web sshd: shop\kim")
    assert LineField("facility").read(line).texts(with_mentions=True) == ["auth"]
    assert "auth" not in line.texts()


def test_the_bulk_parser_follows_the_rules_for_syslog_senders():
    priorities, messages, _ = zip(*LEVELS, strict=True)
    starts = ["", *(f"<{each}>{BSD} {host}cart: " for each in priorities for host in ("", "web "))]
    texts = [*HEADERS, *map("".join, product(dict.fromkeys(starts), [*messages, *HOST_PAIRS]))]
    values, headers = zip(*product(map(str.encode, texts), [[], ADDRESS]), strict=True)
    check_extraction(["level", "host", "service", "facility"], Records(list(values), list(headers)))
