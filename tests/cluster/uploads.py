"""A client of the route /v1/lines."""

import json
from contextlib import closing
from http.client import HTTPConnection

from tests.waiting import LIMIT_S


def post(address, query, body, headers=None):
    """Return the status and the JSON of the response. A list is sent in chunks."""
    with closing(HTTPConnection(address, timeout=LIMIT_S)) as connection:
        connection.request("POST", f"/v1/lines?{query}", body, headers or {})
        response = connection.getresponse()
        return response.status, json.load(response)
