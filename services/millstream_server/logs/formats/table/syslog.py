"""The headers of syslog messages, including those of devices that follow neither RFC."""

import re

from millstream_server.logs.formats.rows import (
    Codes,
    DecodedField,
    Format,
    FormatSample,
    TextFormat,
)
from millstream_server.logs.formats.table.shared import (
    ISO_TIME,
    LEVEL,
    MESSAGE,
    MESSAGE_AND_TIME,
    QUOTED,
    SAMPLE_TIME,
    SYSLOG_LEVELS,
    UPPER_LEVEL,
)

_PRIORITY = Codes(
    "priority",
    {name: "|".join(map(str, range(code, 192, 8))) for code, name in enumerate(SYSLOG_LEVELS)},
    "<%s>",
    literal="0>",
)
# RFC 5424, table 1, with the names that rsyslog uses.
_FACILITIES = (
    *("kern", "user", "mail", "daemon", "auth", "syslog", "lpr", "news"),
    *("uucp", "cron", "authpriv", "ftp", "ntp", "audit", "alert", "clock"),
    *(f"local{number}" for number in range(8)),
)
_FACILITY = DecodedField(
    "facility", "priority", {str(code): _FACILITIES[code // 8] for code in range(192)}, "0>"
)

# RFC 5424, section 6.3. An id without "@" must be registered. Many senders ignore that rule, so it
# applies only to an element without parameters, which could be a message's "[INFO]".
_SD_NAME = r'[^\s=\]"]++'
_SD_ELEMENT = (
    rf'\[(?:{_SD_NAME}(?: ++{_SD_NAME}="{QUOTED}")++'
    r'|[^\s=\]"@]++@[\d.]++|timeQuality|origin|meta) ?\]'
)
# rsyslog writes a second space before a message. More spaces are the message's indentation, and
# .NET introduces an inner exception with " --->".
_SECOND_SPACE = r"(?: (?! |--->))?"

_DAY = r"[A-Z][a-z]{2}  ?\d\d?"
_CLOCK = r"\d\d:\d\d:\d\d(?:\.\d{1,9})?"
_PROGRAM = r"[\w/(][\w./()@+-]*+"
# UniFi names the model, the MAC address and the firmware, in place of the host or after it.
_UNIFI = r'(?:\(")?(?P<device>(?:\w++,)?[0-9a-f]{12},[\w.+-]++)(?:"\)|:)? (?:: )?'
_TAG = (
    # A number is Cisco's message counter.
    rf"(?!{LEVEL}:|\d++:)(?P<service>{_PROGRAM}"
    # macOS has programs such as "Google Chrome".
    r"|(?(_bsd)[A-Z]\w*+(?: [A-Z\d][\w.]*+){1,3}(?=\[\d++\]:)|(?!)))"
    # syslogd states its version, and launchd puts a job in parentheses before the colon.
    r"(?:\[(?P<pid>\d++)\]|(?<=logd) [\d.#]++)?"
    rf"(?::(?: {_SECOND_SPACE}|\Z)|(?<=\]) (?=\([^\s)]++\):))"
)

# Each part before the message's code depends on the device and its configuration.
_CISCO = (
    r"(?=[^%\n]{0,160}+%[A-Z])(?:(?P<sequence>\d++): |: ?)?"
    rf"(?:(?!{LEVEL}:)(?P<host>[a-zA-Z][\w.-]*+|\d++\.[\d.]++):? (?=[*.\d]|{_DAY} |\w++/)"
    r"|(?<=: )(?P<host2>[a-zA-Z][\w.-]*+): )??"
    # A second counter, or the card of IOS XR
    r"(?:\d++: |\w++/[\w/]++:)?"
    # A star or a dot marks a clock that is not synchronized.
    rf"(?:[*.]?(?P<time>(?:\d{{4}} )?{_DAY} (?:\d{{4}} )?{_CLOCK}(?: [A-Z]{{2,4}}T| UTC)?"
    rf"|(?<=>){ISO_TIME})(?: [A-Z]{{3,4}}(?=:)| (?P<host3>\w[\w.-]*+))?(?: ?:)? "
    # The uptime
    rf"|(?:{_CLOCK}|\d++[ywd]\d++[wdh]): )?"
    r"(?:(?P<service>\w++)\[(?P<pid>\d++)\]: )?"
    r"%(?P<code>(?P<logger>[A-Z]\w*+(?:-[A-Za-z]\w*+){0,2})-(?P<_code>[0-7])-\w++) ?: ?"
)
_CISCO_WITHOUT_GROUPS = re.sub(r"\(\?P<\w+>", "(?:", _CISCO)
# Without this list, a row of a CSV file could pass for a list of topics.
_MIKROTIK_TOPICS = (
    "bgp|bridge|caps|certificate|container|dhcp|dns|e-mail|firewall|hotspot|interface|ipsec|l2tp"
    "|lte|netwatch|ntp|ospf|ovpn|poe-out|pppoe|pptp|radius|route|script|snmp|ssh|sstp|system|vrrp"
    "|web-proxy|wireguard|wireless"
)

ROWS: tuple[Format, ...] = (
    TextFormat(
        name="rfc5424",
        title="syslog (RFC 5424)",
        is_wrapper=True,
        names_sender=True,
        literal="0>",
        pattern=r"<(?P<priority>\d{1,3})>1 (?P<time>\S++) (?P<host>\S++) "
        # A relay takes Cisco's message counter for the program.
        r"(?:\d++(?= - )|(?P<service>\S++)) (?P<pid>\S++) (?P<msgid>\S++)"
        # Heroku omits the structured data.
        rf"(?: -(?!\S)| (?P<_pairs>(?:{_SD_ELEMENT})++))? ?{_SECOND_SPACE}",
        codes=_PRIORITY,
        decoded=_FACILITY,
        routine=("priority", "facility", "tzKnown", "isSynced", "syncAccuracy"),
        samples=(
            FormatSample(
                f'<11>1 {SAMPLE_TIME} web cart 7 - [order@1 item="tea"] no stock',
                "error",
                {**MESSAGE_AND_TIME, "host": "web", "service": "cart", "pid": "7", "item": "tea"},
            ),
        ),
    ),
    TextFormat(
        name="rfc3164",
        title="syslog (RFC 3164) and its files",
        is_wrapper=True,
        names_sender=True,
        pattern=r"(?:<(?P<priority>\d{1,3})>)?"
        rf"(?:(?P<time>(?P<_bsd>{_DAY} {_CLOCK}(?(priority)(?: 20\d\d(?= ))?))|{ISO_TIME}"
        rf"|(?(priority){_DAY} \d{{4}} {_CLOCK}|(?!))) "
        # Daemons write offsets. Without this, "...00Z request failed: ..." would name a host.
        r"(?(priority)|(?:(?<!Z )|(?=\S++ [^\s\[]++\[\d++\]:)))"
        # The second alternative is the time zone of a Cisco device.
        rf"(?!{LEVEL}[ :]|[A-Z]{{3,4}}: %)"
        rf"(?:(?P<host>\w[\w.:-]*+)(?<!:) ++(?!{UPPER_LEVEL})|(?(priority)|(?!)))"
        rf"|(?(priority)(?!{_CISCO_WITHOUT_GROUPS})|(?!)))"
        rf"(?:{_UNIFI})?(?:{_TAG}|(?(priority)|(?(_bsd)|(?=\d++: |(?:: )?%[A-Z]|: \d{{4}} ))))",
        codes=_PRIORITY,
        decoded=_FACILITY,
        routine=("priority", "facility"),
        samples=(
            FormatSample(
                "<28>Jan 31 12:00:00 web cart[7]: no stock",
                "warning",
                {**MESSAGE, "host": "web", "service": "cart", "pid": "7"},
            ),
            FormatSample("<131>Jan 31 12:00:00 cart[7]: no stock", "error", {"service": "cart"}),
            FormatSample(
                f"{SAMPLE_TIME} web cart[7]: no stock",
                None,
                {**MESSAGE_AND_TIME, "service": "cart"},
            ),
        ),
    ),
    TextFormat(
        name="cisco",
        title="Cisco IOS, IOS XR, NX-OS and ASA",
        is_wrapper=True,
        names_sender=True,
        literal="-0-",
        pattern=rf"(?:<(?P<priority>\d{{1,3}})>)?{_CISCO}",
        codes=Codes("_code", {name: str(code) for code, name in enumerate(SYSLOG_LEVELS)}, "-%s-"),
        decoded=_FACILITY,
        routine=("priority", "facility", "sequence"),
        samples=(
            FormatSample(
                "<187>237: sw1: *Jan 31 12:00:00.123: %LINK-3-UPDOWN: no stock",
                "error",
                {**MESSAGE, "host": "sw1", "code": "LINK-3-UPDOWN", "facility": "local7"},
            ),
            FormatSample("%ASA-4-106023: no stock", "warning", {**MESSAGE, "logger": "ASA"}),
        ),
    ),
    TextFormat(
        name="busybox",
        title="The syslog files of BusyBox, and OpenWrt's logread",
        is_wrapper=True,
        pattern=rf"(?:(?P<time>[A-Z][a-z]{{2}} {_DAY} {_CLOCK} \d{{4}}) )?"
        rf"(?P<facility>{'|'.join(_FACILITIES)})\."
        r"(?P<level>emerg|alert|crit|err|warn|warning|notice|info|debug) "
        rf"(?P<service>{_PROGRAM})(?:\[(?P<pid>\d++)\])?:(?: |\Z)",
        routine=("facility",),
        samples=(
            FormatSample(
                "Sat Jan 31 12:00:00 2026 daemon.err cart[7]: no stock",
                "error",
                {**MESSAGE, "service": "cart", "facility": "daemon"},
            ),
        ),
    ),
    TextFormat(
        name="mikrotik",
        title="MikroTik's RouterOS",
        pattern=rf"(?P<logger>(?:{_MIKROTIK_TOPICS})(?:,[a-z]++){{0,2}}"
        r",(?P<level>debug|info|warning|error|critical)(?:,[a-z]++){0,2}) ",
        samples=(
            FormatSample("dhcp,warning no stock", "warning", {**MESSAGE, "logger": "dhcp,warning"}),
        ),
    ),
)
