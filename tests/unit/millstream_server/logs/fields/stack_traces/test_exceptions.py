"""The type, message, frame and cause of an exception are found in each language's stack trace."""

import json
import traceback

import pytest

from millstream_server.logs.fields.core_fields import interpret
from millstream_server.logs.fields.extraction.parsed_line import ParsedLine
from millstream_server.logs.patterns.signatures import signature_of
from tests.fakes.memory_search import MemoryCluster
from tests.fakes.stack_traces import FAILURES


def lookup():
    raise KeyError("tea")


def wrap(cause):
    raise RuntimeError("no price\nDETAIL: none") from cause


def gather(*members):
    raise ExceptionGroup("tasks", members)


def caught(function, *arguments):
    with pytest.raises((KeyError, ValueError, RuntimeError, ExceptionGroup)) as raised:
        function(*arguments)
    return raised.value


def printed(function, *arguments):
    return "".join(traceback.format_exception(caught(function, *arguments)))


NONE = ("", "", "")
LOOKUP = ("KeyError", "'tea'", "lookup (test_exceptions.py)")
WRAP = ("RuntimeError", "no price", "wrap (test_exceptions.py)")
GROUP = ("ExceptionGroup", "tasks (2 sub-exceptions)", "gather (test_exceptions.py)")
JAVA = """shop.NoStockException: two
lines
\tat shop.Cart.pay(Cart.java:41) ~[shop-1.2.jar:1.2]
\tSuppressed: java.lang.Error: s
\t\tat shop.Cart.close(Cart.java:9)
Caused by: java.lang.RuntimeException: java.io.IOException: full
\t... 1 more
Caused by: java.io.IOException: full
\tat java.base/java.io.File.create(Native Method)
\t... 3 more"""
NODE = """TypeError [ERR_CART]: bad
    at async Cart.pay (file:///srv/cart.js:1:70)
    at node:internal/main:28:49 {
  [cause]: Error: ENOENT: no such file
      at /srv/disk.js:5:3 {
    errno: -2
  }
}"""
DOTNET = """System.InvalidOperationException: no order
 ---> System.Net.Sockets.SocketException (111): Connection refused
   at Shop.Db.Open(String name) in C:\\src\\Db.cs:line 12
   --- End of inner exception stack trace ---
   at Shop.Cart.Pay(Int32 id) in /src/Cart.cs:line 40"""
GO = """http: panic serving 10.0.0.7:5031: assignment to entry in nil map
goroutine 7 [running]:
net/http.(*conn).serve.func1()
\t/usr/local/go/src/net/http/server.go:1898 +0xbe
panic({0x6a2b40?, 0x75e0d0?})
\t/usr/local/go/src/runtime/panic.go:770 +0x132
example.com/shop/cart.(*Cart).Pay(0x0, {0x1, 0x2})
\t/src/cart/cart.go:14 +0x2c
main.main()
\t/src/main.go:4 +0x1"""
TRACES = {
    "python": (printed(lookup), LOOKUP, NONE),
    "python chain": (printed(wrap, caught(wrap, caught(lookup))), WRAP, LOOKUP),
    "python cause without frames": (printed(wrap, OSError("x")), WRAP, ("OSError", "x", "")),
    "python group": (printed(gather, caught(gather, caught(lookup)), OSError()), GROUP, LOOKUP),
    "python group as a cause": (printed(wrap, caught(gather, caught(lookup))), WRAP, LOOKUP),
    "java": (
        JAVA,
        ("shop.NoStockException", "two", "shop.Cart.pay (Cart.java)"),
        ("java.io.IOException", "full", "java.io.File.create"),
    ),
    "node": (
        NODE,
        ("TypeError", "bad", "Cart.pay (cart.js)"),
        ("Error", "ENOENT: no such file", "disk.js"),
    ),
    "dotnet": (
        DOTNET,
        ("System.InvalidOperationException", "no order", "Shop.Cart.Pay (Cart.cs)"),
        ("System.Net.Sockets.SocketException", "Connection refused", "Shop.Db.Open (Db.cs)"),
    ),
    "go": (GO, ("panic", "assignment to entry in nil map", "cart.(*Cart).Pay (cart.go)"), NONE),
}


def line_of(value):
    return ParsedLine(
        "", None, (value if isinstance(value, str) else json.dumps(value)).encode(), ()
    )


@pytest.mark.parametrize("name", TRACES)
def test_an_exception_has_the_same_parts_and_signature_in_a_field_and_in_text(name):
    trace, raised, cause = TRACES[name]
    values = [
        trace,
        trace.replace("\n", "\r\n"),
        f"2026-01-31 12:00:00,123 ERROR Order 7 failed\n{trace}",
        {"level": "error", "message": "failed", "exception": trace},
        {"level": 50, "err": {"stack": trace}},
        {"level": "error", "message": f"failed\n{trace}"},
        {"log": json.dumps({"msg": "x", "stack_trace": trace}), "stream": "stderr", "time": "1"},
    ]
    for value in values:
        line = interpret(line_of(value))
        assert (line.exception_type, line.exception_message, line.exception_frame) == raised, value
        assert (line.cause_type, line.cause_message, line.cause_frame) == cause, value
    [text] = {signature_of(line_of(value)).text for value in values}
    assert text.startswith(f"{raised[0]} @ {raised[2]}")
    assert cause[2] in text


def test_line_numbers_and_generated_names_do_not_change_the_signature_of_an_exception():
    trace = "shop.NoStock: order {0}\n\tat shop.Cart.lambda$pay${0}(Cart.java:{0})"
    texts = {signature_of(line_of(trace.format(number))).text for number in (1, 22)}
    assert texts == {"shop.NoStock @ shop.Cart.lambda$pay$<*> (Cart.java)"}


@pytest.mark.parametrize(
    "value", ["We meet\n  at noon", {"msg": "late", "stacktrace": "main.pay\n\t/src/cart.go:4"}]
)
def test_frames_without_a_type_are_no_exception(value):
    assert not interpret(line_of(value)).HasField("exception_type")


def python_trace(*paths):
    frames = "".join(f'  File "{path}", line 1, in f\n' for path in paths)
    return f"Traceback (most recent call last):\n{frames}OSError: x"


PACKAGES = "/v/lib/python3.12/site-packages"
IN_LIBRARIES = {
    "json.decoder.JSONDecodeError @ raw_decode (decoder.py) @ caught (test_exceptions.py)": printed(
        json.loads, "x"
    ),
    "OSError @ f (db.py) @ f (cart.py)": python_trace("/main.py", "/cart.py", f"{PACKAGES}/db.py"),
    "OSError @ f (<frozen os>) @ f (shop.py)": python_trace(f"{PACKAGES}/shop.py", "<frozen os>"),
    "OSError @ f (cart.py)": python_trace("/main.py", f"{PACKAGES}/web.py", "/cart.py"),
    "SyntaxError @ JSON.parse @ pay (cart.js)": (
        "SyntaxError: x\n    at JSON.parse (<anonymous>)\n    at read (node:fs:1:2)\n"
        "    at load (/srv/node_modules/a/b.js:1:2)\n    at pay (/srv/cart.js:1:2)"
    ),
    "java.io.IOException @ java.io.File.open (File.java) @ shop.Cart.pay (Cart.java)": (
        "java.io.IOException: x\n\tat java.base/java.io.File.open(File.java:1)\n"
        "\tat org.apache.Io.read(Io.java:1)\n\tat shop.Cart.pay(Cart.java:1)"
    ),
    "System.FormatException @ System.Guid.Parse @ Shop.Cart.Pay": (
        "System.FormatException: x\n   at System.Guid.Parse(String s)\n"
        "--- End of stack trace from previous location ---\n   at Shop.Cart.Pay()"
    ),
    "panic @ strings.Repeat (strings.go) @ main.pay (cart.go)": (
        "panic: x\ngoroutine 1 [running]:\nstrings.Repeat()\n"
        "\t/usr/local/go/src/strings/strings.go:1\nmain.pay()\n\t/src/cart.go:1"
    ),
}


@pytest.mark.parametrize("signature", IN_LIBRARIES)
def test_an_exception_in_a_library_is_also_distinguished_by_the_frame_of_the_application(signature):
    assert signature_of(line_of(IN_LIBRARIES[signature])).text == signature


@pytest.mark.parametrize("signature", IN_LIBRARIES)
async def test_a_signature_with_two_frames_finds_its_line(signature):
    cluster = MemoryCluster(logs=[list(IN_LIBRARIES.values())])
    assert len((await cluster.search(f'@pattern="{signature}"')).hits) == 1


@pytest.mark.parametrize(
    ("language", "name", "frame"),
    [
        ("laravel", "Shop\\Gone", "Cart.php"),
        ("php", "Gone", "Cart.php"),
        ("rails", "Shop::Gone", "pay (cart.rb)"),
        ("ruby", "Gone", "pay (cart.rb)"),
        ("rust", "panic", "cart.rs"),
        ("elixir", "Shop.Gone", "Cart.pay/1 (cart.ex)"),
    ],
)
def test_a_trace_in_a_simple_notation_has_a_type_a_message_and_a_frame(language, name, frame):
    shown = interpret(line_of(FAILURES[language]))
    assert (shown.exception_type, shown.exception_frame) == (name, frame)
    assert shown.exception_message == "tea"


def java_trace(heading, *functions):
    return heading + "".join(f"\n\tat {function}(A.java:1)" for function in functions)


OVERFLOW = "java.lang.StackOverflowError"
CYCLE = ("shop.Order.text", "java.lang.String.valueOf", "shop.Item.text")
SPELLINGS = {
    "shop.Gone @ shop.pay (A.java)": [
        java_trace("shop.Gone: tea", "shop.pay"),
        java_trace("shop.Gone: tea\nreason: sold", "shop.pay"),
    ],
    "shop.Gone @ shop.pay (A.java) < shop.Empty @ shop.take (A.java)": [
        java_trace("shop.Gone", "shop.pay") + java_trace("\nCaused by: shop.Empty", "shop.take"),
        java_trace("shop.Empty", "shop.take") + java_trace("\nWrapped by: shop.Gone", "shop.pay"),
    ],
    "shop.Sql @ org.h2.run (A.java) @ shop.pay (A.java)": [
        java_trace("shop.Sql", "org.h2.run", pool, "shop.pay")
        for pool in ("com.zaxxer.run", "com.alibaba.druid.run", "org.mybatis.run")
    ],
    f"{OVERFLOW} @ shop.Item.text (A.java)": [
        java_trace(OVERFLOW, *CYCLE * 3),
        java_trace(OVERFLOW, "java.util.UUID.toString", *CYCLE[1:], *CYCLE * 3),
    ],
    "RecursionError @ f (a.py)": [
        python_trace(*["/a.py", "/b.py"] * 3, last).replace("OSError", "RecursionError")
        for last in ("/a.py", "/c.py", f"{PACKAGES}/db.py")
    ],
    "RangeError @ a.js": [
        "RangeError: Maximum call stack size exceeded"
        + "".join(f"\n    at /{file}.js:1:2" for file in files)
        for files in ("abab", "cbaba")
    ],
    "Error @ cart.js": [
        "Error: tea\n    at /srv/cart.js:1:2",
        "Error: tea\n    at C:\\Program Files (x86)\\shop\\cart.js:1:2",
        "Error: tea\n    at file:///srv/(shop)/cart.js:1:2",
        "Declined [Error]: tea\n    at /srv/cart.js:1:2",
        "payment failed Declined [Error]: tea\n    at /srv/cart.js:1:2",
    ],
}


@pytest.mark.parametrize("signature", SPELLINGS)
def test_the_stack_traces_of_one_bug_have_one_signature(signature):
    texts = {signature_of(line_of({"exception": trace})).text for trace in SPELLINGS[signature]}
    assert texts == {signature}
