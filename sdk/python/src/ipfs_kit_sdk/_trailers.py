"""Reads the trailers of a reply, in which a node reports an error that follows the reply's first bytes.

httpcore parses trailers and then drops them, so this reaches into it; pyproject.toml limits the versions for that reason.
"""

from typing import Any

import httpx

# Only a request with these gets trailers. `Connection` keeps a proxy from passing on an offer that it cannot honour.
REQUEST_HEADERS = {"TE": "trailers", "Connection": "TE"}


def watch(response: httpx.Response) -> dict[str, str]:
    """A dict that has the trailers by their lowercase names once the body is read. Call it before reading."""
    trailers: dict[str, str] = {}
    if "Transfer-Encoding" not in response.headers:
        return trailers

    stream: Any = response.stream
    parser = stream._httpcore_stream._stream._connection._h11_state
    parse = parser.next_event

    def next_event() -> Any:
        event = parse()
        # In a body, only the last event has headers. After it the connection serves other requests.
        if hasattr(event, "headers"):
            trailers.update((name.decode(), value.decode(errors="replace")) for name, value in event.headers)
            del parser.next_event
        return event

    parser.next_event = next_event
    return trailers
