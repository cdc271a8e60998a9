"""The text formats of programming languages' loggers, and their uncaught errors."""

from millstream_server.logs.formats.rows import (
    Codes,
    Format,
    FormatSample,
    TextFormat,
)
from millstream_server.logs.formats.table.shared import (
    ISO_TIME,
    LEVEL,
    LEVEL_LETTERS,
    MESSAGE,
    MESSAGE_AND_TIME,
    SAMPLE_TIME,
    UPPER_LEVEL,
)

_KLOG_LETTERS = Codes("_code", LEVEL_LETTERS, r"%s\d{4,8} \d\d:")


ROWS: tuple[Format, ...] = (
    TextFormat(
        name="klog",
        title="klog and glog",
        literal="0000 00:00:00.",
        pattern=r"(?P<_code>[DIWEF])(?P<time>(?:\d{4}){1,2} \d\d:\d\d:\d\d\.\d++) ++"
        r"(?P<pid>\d++) (?P<caller>[^\s\]]++)\] ?",
        codes=_KLOG_LETTERS,
        samples=(
            FormatSample(
                "E0131 12:00:00.123456       7 cart.go:42] no stock",
                "error",
                {**MESSAGE, "caller": "cart.go:42"},
            ),
        ),
    ),
    TextFormat(
        name="cockroachdb",
        title="CockroachDB",
        literal="0000 00:00:00.",
        pattern=r"(?P<_code>[IWEF])(?P<time>\d{6} \d\d:\d\d:\d\d\.\d++) "
        r"(?P<thread>\d++) (?:\d++@)?(?P<caller>[^\s:]++:\d++) ++",
        codes=_KLOG_LETTERS,
        samples=(
            FormatSample(
                "E260131 12:00:00.123456 7 cart.go:42  no stock",
                "error",
                {**MESSAGE, "caller": "cart.go:42"},
            ),
        ),
    ),
    TextFormat(
        name="zap",
        title="zap's console format",
        literal=".go:0",
        pattern=rf"(?=\S++\t)(?P<time>{ISO_TIME}|\d[\d.e+]{{9,24}}+)\t(?P<level>{LEVEL})\t"
        r"(?:(?P<logger>\S++)\t)??(?P<caller>[^\s:]++(?<=\.go):\d++)\t"
        r"(?:(?P<message>[^\t\n]++)(?:\t(?P<_json>\{[^\n]*+))?"
        r"(?:\n(?P<exception>\S++\r?\n\t.*+))?\Z)?",
        samples=(
            FormatSample(
                f'{SAMPLE_TIME}\tERROR\tshop/cart.go:42\tno stock\t{{"status": 502}}\n'
                "main.pay\n\t/shop/cart.go:42",
                "error",
                {
                    **MESSAGE_AND_TIME,
                    "caller": "shop/cart.go:42",
                    "status": "502",
                    "exception": "main.pay\n\t/shop/cart.go:42",
                },
            ),
            FormatSample(
                f"{SAMPLE_TIME}\tinfo\tshop\tcart.go:42\tno stock",
                "info",
                {**MESSAGE_AND_TIME, "logger": "shop"},
            ),
        ),
    ),
    TextFormat(
        name="php",
        title="PHP's error log",
        literal="php ",
        pattern=r"(?:\[(?P<time>\d\d-\w{3}-\d{4} \d\d:\d\d:\d\d(?: UTC)?)"
        r"(?: (?P<time_zone>[\w/+:-]++))?\] )?PHP (?:(?P<level>Fatal) error"
        r"|(?:Parse|Recoverable fatal|Catchable fatal) (?P<level2>error)"
        r"|(?P<level3>Warning|Notice)|(?P<_code>Deprecated)): ++",
        codes=Codes("_code", {"notice": "Deprecated"}, "php %s"),
        samples=(
            FormatSample(
                "[31-Jan-2026 12:00:00 UTC] PHP Fatal error:  no stock", "critical", MESSAGE
            ),
            FormatSample(
                "[31-Jan-2026 12:00:00 Europe/London] PHP Warning:  no stock", "warning", {}
            ),
            FormatSample("PHP Parse error:  no stock", "error", MESSAGE),
            FormatSample("PHP Deprecated:  no stock", "notice", MESSAGE),
        ),
    ),
    TextFormat(
        name="logcat",
        title="Android's logcat",
        literal=" 00:00:00.000 ",
        pattern=r"(?P<time>\d\d-\d\d \d\d:\d\d:\d\d\.\d{3}) ++"
        r"(?:(?:\w++ ++)??(?P<pid>\d++) ++(?P<thread>\d++) |(?=./))(?P<_code>[VDIWEF])"
        r"(?: (?:(?P<logger>[^\s:]++) *+: )?|/(?P<logger2>[^\s(]++) *+\( *+(?P<pid2>\d++)\): )",
        codes=Codes(
            "_code", {"trace": "V", **LEVEL_LETTERS}, r"\.\d\d\d +(?:(?:\w+ +)?\d+ +\d+ )?%s[ /\\]"
        ),
        samples=(
            FormatSample("01-31 12:00:00.123     7     9 E Cart: no stock", "error", MESSAGE),
            FormatSample(
                "01-31 12:00:00.123  root     7     9 W Cart: no stock", "warning", {"pid": "7"}
            ),
            FormatSample("01-31 12:00:00.123 E/Cart(    7): no stock", "error", {"logger": "Cart"}),
        ),
    ),
    TextFormat(
        name="celery",
        title="Celery",
        literal=",000: ",
        pattern=r"\[(?P<time>[\d-]{10} [\d:]{8},\d{3}): "
        r"(?P<level>[A-Z]++)/(?P<process>[^\]\n]++)\] "
        r"(?:(?=(?:Task )?(?P<task>[\w.]++)\[(?P<task_id>[\w-]{36})\]))?",
        routine=("task", "task_id"),
        samples=(
            FormatSample(
                "[2026-01-31 12:00:00,123: ERROR/MainProcess] no stock",
                "error",
                {**MESSAGE, "process": "MainProcess"},
            ),
        ),
    ),
    TextFormat(
        name="spring-boot",
        title="Spring Boot",
        literal=" --- [",
        pattern=rf"(?P<time>{ISO_TIME}|\d{{4}}-\d\d-\d\d \d\d:\d\d:\d\d\.\d{{3}}) ++"
        r"(?P<level>TRACE|DEBUG|INFO|WARN|ERROR|FATAL) (?P<pid>\d++) --- "
        r"(?:\[(?P<application>[^\]\n]++)\] )??\[ *+(?P<thread>[^\]\n]++)\] "
        # The ids of a trace stay in the message. Outside a trace, their column is blank.
        r"(?:(?:\[ ++\] )?(?P<logger>\S++) ++: "
        r"|(?=\[[\da-f]++-[\da-f]++\] (?P<logger2>\S++) ++: ))",
        samples=(
            FormatSample(
                f"{SAMPLE_TIME} ERROR 7 --- [shop] [           main] c.shop.Cart    : no stock",
                "error",
                {**MESSAGE_AND_TIME, "pid": "7", "thread": "main", "logger": "c.shop.Cart"},
            ),
            FormatSample(
                "2026-01-31 12:00:00.123  WARN 7 --- [nio-8080-exec-1] [4bf92f35-00f067aa] "
                "c.C.[Tomcat] : no stock",
                "warning",
                {"thread": "nio-8080-exec-1", "logger": "c.C.[Tomcat]"},
            ),
        ),
    ),
    TextFormat(
        name="dotnet-console",
        title=".NET's console",
        pattern=r"(?:(?P<level>trce|dbug|info|warn|crit)|(?P<_code>fail)): "
        r"(?P<logger>[\w.]++)\[\d++\]\s*+",
        codes=Codes("_code", {"error": "fail"}, "%s: ", literal="fail: "),
        samples=(FormatSample("fail: Shop.Cart[0]\n      no stock", "error", MESSAGE),),
    ),
    TextFormat(
        name="python-traceback",
        title="Python's tracebacks",
        literal="(most recent call last)",
        pattern=r"(?=(?: *+\+ Exception Group )?(?P<_code>Traceback) \(most recent call last\):)",
        codes=Codes("_code", {"error": "Traceback"}, r"%s \(most"),
        samples=(
            FormatSample(
                'Traceback (most recent call last):\n  File "cart.py", line 3\nEmpty: tea',
                "error",
                {},
            ),
        ),
    ),
    TextFormat(
        name="exception",
        title="Uncaught exceptions of Java and .NET",
        literal="exception",
        pattern=r'(?=Exception in thread "|Unhandled [eE]xception[.:]'
        r"|[\w.$]++(?<=Exception)(?:: |\r?\n|\Z))"
        r"(?=.*?(?P<_code>[eE]xception))",
        codes=Codes("_code", {"error": "[eE]xception"}, r'%s(?!\\*":)'),
        samples=(
            FormatSample(
                'Exception in thread "main" shop.NoStock\n\tat Cart.pay(Cart.java:3)', "error", {}
            ),
        ),
    ),
    TextFormat(
        name="error",
        title="Uncaught errors of JavaScript, Java and Python",
        pattern=r"(?=(?:[\w.$]++(?<=\w(?P<level>Error))|fatal (?P<level2>error))(?: \[\w++\])?: )",
        samples=(FormatSample("TypeError: no stock\n    at pay (cart.js:3:9)", "error", {}),),
    ),
    TextFormat(
        name="node",
        title="Crashes of Node.js",
        pattern=r"(?=(?:/|node:|file:)(?:[^\n]*+\n){2}[ \t]*+\^++\n++\w*?(?P<level>Error)\b)",
        samples=(FormatSample("/cart.js:3\npay()\n^\n\nTypeError: no stock", "error", {}),),
    ),
    TextFormat(
        name="ruby",
        title="Uncaught errors of Ruby",
        literal="0:in ",
        pattern=r"(?=[^\s:]++:\d++:in [`'][^'\n]*+': [^\n]*? "
        r"\((?:[\w:]++(?<=(?P<level>Error))|(?P<level2>Err)no::\w++)\)(?:\r?\n|\Z))",
        samples=(
            FormatSample("cart.rb:3:in 'pay': no stock (KeyError)\n\tfrom shop.rb:9", "error", {}),
            FormatSample("cart.rb:3:in `read': no file (Errno::ENOENT)", "error", {}),
        ),
    ),
    TextFormat(
        name="java-util-logging",
        title="java.util.logging",
        pattern=r"(?P<time>[A-Z][a-z]{2} \d\d, \d{4} \d\d?:\d\d:\d\d [AP]M) "
        rf"(?P<logger>\S++)(?: \S++)?\r?\n(?P<level>{UPPER_LEVEL}): ",
        samples=(
            FormatSample(
                "Jan 31, 2026 12:00:00 PM shop.Cart pay\nSEVERE: no stock",
                "error",
                MESSAGE | {"time": "Jan 31, 2026 12:00:00 PM"},
            ),
        ),
    ),
    TextFormat(
        name="panic",
        title="Panics of Go and Rust",
        literal="panic",
        pattern=r"(?=(?:thread '[^'\n]*+' (?:\(\d++\) )?|http2?: )?"
        r"(?P<_code>panic)(?:: |ked at | serving \S+: ))",
        codes=Codes("_code", {"error": "panic"}, "%s"),
        samples=(
            FormatSample("panic: no stock\n\ngoroutine 1 [running]:", "error", {}),
            FormatSample("http: panic serving 10.0.0.7:50312: no stock", "error", {}),
        ),
    ),
)
