"""API tokens and join tokens."""

from .cases import case, has_all
from .site import Site

TOKENS = "/api/v2/auth/tokens"


def create_token(site: Site) -> None:
    site.kept["token"] = site.call(f"POST {TOKENS}", {"name": "by-route", "scopes": ["read"], "cluster": True})["token"]


def create_join_token(site: Site) -> None:
    site.kept["join"] = site.call("POST /api/v2/cluster/token", {"role": "worker"})["token"]


case("ipfs-kit auth ls", lambda s: has_all(len(s.json("auth ls")["tokens"]), s.size.tokens))
case("ipfs-kit auth create", lambda s: s.kit("auth create by-command --scope read --cluster"))
case("ipfs-kit auth revoke", lambda s: s.kit("auth revoke by-command"))
case(f"GET {TOKENS}", lambda s: has_all(len(s.call(f"GET {TOKENS}")["tokens"]), s.size.tokens))
case(f"POST {TOKENS}", create_token)
case("GET /api/v2/session", lambda s: s.call("GET /api/v2/session", token=s.kept["token"]))
case(f"POST {TOKENS}/revoke", lambda s: s.call(f"POST {TOKENS}/revoke", {"name": "by-route"}))

case("POST /api/v2/cluster/token", create_join_token)
case("GET /api/v2/cluster/tokens", lambda s: s.call("GET /api/v2/cluster/tokens"))
case("POST /api/v2/cluster/token/revoke", lambda s: s.call("POST /api/v2/cluster/token/revoke", {"token": s.kept["join"]}))
