"""A client of Loki's query routes, which checks the form of each response strictly."""

import json
from contextlib import closing
from http.client import HTTPConnection
from typing import NamedTuple
from urllib.parse import urlencode

from tests.waiting import LIMIT_S

CATEGORIZED = {"X-Loki-Response-Encoding-Flags": "categorize-labels"}


class Reply(NamedTuple):
    status: int
    headers: dict
    text: str

    @property
    def json(self):
        assert (self.status, self.headers["content-type"]) == (200, "application/json"), self.text
        return json.loads(self.text)

    @property
    def data(self):
        body = self.json
        assert list(body) in (["status", "data"], ["status", "data", "warnings"])
        assert body["status"] == "success"
        return body["data"]

    def result(self, kind):
        """Return pairs of labels and values, after checking types and the order of keys."""
        data = self.data
        flags = ["encodingFlags"] if data.get("encodingFlags") == ["categorize-labels"] else []
        assert list(data) == ["resultType", *flags, "result"]
        assert data["resultType"] == kind
        keys = ["stream" if kind == "streams" else "metric", "value" + "s" * (kind != "vector")]
        assert all(list(series) == keys for series in data["result"])
        pairs = [tuple(series.values()) for series in data["result"]]
        for labels, values in pairs:
            assert all(isinstance(value, str) for value in labels.values())
            for time, value, *more in [values] if kind == "vector" else values:
                assert isinstance(time, str if kind == "streams" else int | float)
                assert isinstance(value, str)
                assert list(map(list, more)) == [["structuredMetadata", "parsed"]] * len(flags)
        return pairs

    @property
    def lines(self):
        return [entry[1] for _, entries in self.result("streams") for entry in entries]


def request(address, method, path, body=None, headers=None):
    with closing(HTTPConnection(address, timeout=LIMIT_S)) as connection:
        connection.request(method, path, body, headers or {})
        response = connection.getresponse()
        return Reply(response.status, dict(response.headers), response.read().decode())


def get(address, route, headers=None, **parameters):
    path = f"/loki/api/v1/{route}?{urlencode(parameters, doseq=True)}"
    return request(address, "GET", path, headers=headers)
