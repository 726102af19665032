"""Addresses of the API, in the forms of `--api-url`."""

import re
from typing import NamedTuple

import httpx


class Address(NamedTuple):
    url: str
    socket: str | None = None

    def __str__(self) -> str:
        return self.socket or self.url


def parse(text: str) -> Address:
    text = text.strip()
    if text.startswith(("unix:", "/unix/")):
        return Address("http://localhost", text[len("unix:") :])
    if multiaddress := re.fullmatch(r"/(ip[46]|dns[46]?)/([^/]+)/tcp/(\d+)(?:/http|(/https|/tls/http))?", text):
        family, host, port, tls = multiaddress.groups()
        host = f"[{host}]" if family == "ip6" else host
        text = f"{'https' if tls else 'http'}://{host}:{port}"
    wrong = ValueError(f"{text!r} is no API address: write HOST:PORT, https://HOST:PORT, unix:PATH or a multiaddress")
    try:
        url = httpx.URL(text if "://" in text else f"http://{text}")
    except httpx.InvalidURL:
        raise wrong from None
    if url.userinfo:
        raise ValueError("an API address takes no password: pass token=")
    if url.scheme not in ("http", "https") or not url.host or (url.port or 0) > 65535:
        raise wrong
    return Address(str(url).rstrip("/"))
