"""A small client of the JSON API, over HTTP/1.1."""

import base64
import http.client
import json

from kvdtest.environment import TIMEOUT


def b64(data):
    return base64.b64encode(data if isinstance(data, bytes) else data.encode()).decode()


class JsonClient(http.client.HTTPConnection):
    def __init__(self, endpoint):
        super().__init__(endpoint, timeout=TIMEOUT)

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.close()

    def ask(self, path, body=None, method="POST", headers=None):
        """Returns the unread response. A dict is sent as JSON, a list as chunks."""
        self.request(method, path, json.dumps(body) if isinstance(body, dict) else body, headers or {})
        return self.getresponse()

    def call(self, path, **fields):
        response = self.ask("/v3/" + path, fields)
        body = response.read()
        assert response.status == 200, f"{path}: {response.status} {body}"
        return json.loads(body)

    def watch(self, key, **fields):
        """Returns the response after the watch was created."""
        response = self.ask("/v3/watch", {"create_request": {"key": b64(key), **fields}})
        assert next_result(response)["created"]
        return response


def next_result(response):
    return json.loads(response.readline())["result"]
