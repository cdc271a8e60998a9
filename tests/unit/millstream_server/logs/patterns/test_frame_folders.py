"""Errors in files with a common name differ by their folder, and old queries still find them."""

import pytest

from millstream_server.logs.derived_fields.fields import PATTERN
from millstream_server.logs.patterns.signatures import signature_of
from millstream_server.search.language.parser import parse_query
from millstream_server.search.terms.values import abbreviated
from tests.unit.millstream_server.logs.patterns.test_signatures import line_of

FORMER = "KeyError @ post (views.py)"
#: The text of the signature for an error in each file.
IN_VIEWS = {
    "/srv/orders/views.py": "KeyError @ post (orders/views.py)",
    "/srv/users/views.py": "KeyError @ post (users/views.py)",
    "/app/views.py": "KeyError @ post (./views.py)",
}


def raised_in(*paths, function="post"):
    frames = "".join(f'  File "{path}", line 3, in {function}\n' for path in paths)
    return {"level": "error", "exception": f"Traceback (most recent call last):\n{frames}KeyError"}


@pytest.mark.parametrize(
    ("path", "file"),
    [
        ("/srv/releases/7/orders/views.py", "orders/views.py"),
        ("C:\\shop\\user_profiles\\models.py", "user_profiles/models.py"),
        ("bücher/__init__.py", "bücher/__init__.py"),
        ("/srv/7/shop/orders/api/views.py", "orders/api/views.py"),
        ("/srv/orders/api/v2/views/__init__.py", "orders/api/views/__init__.py"),
        ("/srv/users/v1/views.py", "users/views.py"),
        ("/srv/releases/v12/views.py", "./views.py"),
        ("/srv/shop-1.2/api/views.py", "api/views.py"),
        ("/srv/app/api/views.py", "api/views.py"),
        ("/srv/orders/cart.py", "cart.py"),
        ("/srv/orders/my views.py", "my views.py"),
        ("/venv/site-packages/requests/models.py", "models.py"),
        ("/usr/lib/python3.12/json/__init__.py", "__init__.py"),
        ("views.py", "./views.py"),
        *(
            (f"/srv/{folder}/views.py", "./views.py")
            for folder in ("app", "current", "20270105", "shop-1.2", "deadbeef", "a-blue", "a (b)")
        ),
    ],
)
def test_only_a_common_file_of_the_application_has_a_folder(path, file):
    signature = signature_of(line_of(raised_in(path)))
    assert signature.text == f"KeyError @ post ({file})"
    assert signature.former.text == f"KeyError @ post ({file.rpartition('/')[2]})"


def test_callers_causes_and_anonymous_functions_have_folders():
    trace = (
        "Error: failed\n    at get (/app/node_modules/pg/index.js:1:2)\n"
        "    at /app/orders/index.js:3:4 {\n"
        "  [cause]: TypeError: no\n      at pay (/app/cart/service.ts:5:6)\n}"
    )
    signature = signature_of(line_of({"exception": trace}))
    assert signature.text == (
        "Error @ get (index.js) @ orders/index.js < TypeError @ pay (cart/service.ts)"
    )
    assert (
        signature.former.text == "Error @ get (index.js) @ index.js < TypeError @ pay (service.ts)"
    )


@pytest.mark.parametrize("length", range(565, 590, 3))
def test_a_long_text_is_cut_where_its_former_text_was(length):
    line = line_of(raised_in("/srv/orders/views.py", function="x" * length))
    assert signature_of(line).former.text == f"KeyError @ {'x' * length} (views.py)"[:600]


@pytest.mark.parametrize("path", IN_VIEWS)
@pytest.mark.parametrize("text", [FORMER, *IN_VIEWS.values(), "KeyError @ get (views.py)"])
def test_a_query_finds_a_line_by_its_text_and_by_its_former_text(text, path):
    line = line_of(raised_in(path))
    is_found = text in (FORMER, IN_VIEWS[path])
    for term in (f'="{text}"', f'==="{text}"', f'==="{abbreviated(text)}"'):
        assert parse_query(PATTERN + term).matches(line) == is_found
    assert parse_query(f'{PATTERN}!="{text}"').matches(line) != is_found


def invalid_response(endpoint, release=1):
    """FastAPI validates a response after its endpoint has returned."""
    trace = (
        "Traceback (most recent call last):\n"
        '  File "/venv/site-packages/fastapi/routing.py", line 407, in serialize_response\n'
        "    raise ResponseValidationError(\n"
        "fastapi.exceptions.ResponseValidationError: 1 validation error:\n"
        f"  {{'type': 'missing', 'loc': ('response', 'email'), 'input': {{'mail': {release}}}}}\n\n"
        f'  File "/srv/{release}/api.py", line 7{release}, in {endpoint}\n'
        f"    GET /{endpoint}/{{o}}"
    )
    return line_of({"level": "error", "exception": trace})


@pytest.mark.parametrize("endpoint", ["r_user", "r_invoice"])
def test_a_validation_error_of_fastapi_names_its_endpoint(endpoint):
    form = "fastapi.exceptions.ResponseValidationError{} @ serialize_response (routing.py)"
    signature = signature_of(invalid_response(endpoint))
    assert signature == signature_of(invalid_response(endpoint, release=2))
    assert signature.text == form.format(f" [{endpoint} (api.py)]")
    assert signature.former.text == form.format("")
    assert (signature.exceptions[0].type, signature.place) == (
        "fastapi.exceptions.ResponseValidationError",
        f"{endpoint} (api.py)",
    )


@pytest.mark.parametrize("code", ["ERR_HTTP_HEADERS_SENT", "ERR_STREAM_WRITE_AFTER_END"])
def test_an_error_of_node_itself_names_its_code(code):
    trace = (
        f"Error [{code}]: failed\n"
        "    at new NodeError (node:internal/errors:387:5)\n"
        "    at /app/users.js:31:9"
    )
    signature = signature_of(line_of({"level": "error", "exception": trace}))
    assert signature.text == f"Error [{code}] @ new NodeError (errors) @ users.js"
    assert signature.former.text == "Error @ new NodeError (errors) @ users.js"
