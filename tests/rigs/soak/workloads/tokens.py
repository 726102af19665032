"""API tokens of the cluster: members accept them until they are revoked, and then no longer."""

import functools

from ..checks import MAX_LAG
from ..harness import Failed, Node, expect, require, until
from .base import Action, Workload

MAX_TOKENS = 2


def accepts(node: Node, token: str) -> bool:
    try:
        node.call("POST", "/api/v0/version", token=token)
    except Failed as error:
        if error.status != 401:
            raise
        return False
    return True


def refuses(node: Node, token: str) -> None:
    expect(not accepts(node, token), f"{node} accepts it")


class Tokens(Workload):
    PAUSE = 4.0

    def prepare(self) -> None:
        self.valid: list[str] = []
        self.revoked: list[str] = []

    def actions(self) -> list[Action]:
        return [self.create] if len(self.valid) < MAX_TOKENS else [self.revoke]

    def create(self) -> None:
        def create() -> str:
            # The secret of a lost reply is gone, so each attempt takes another name.
            body = {"name": f"reader-{next(self.numbers)}", "scopes": ["read"], "cluster": True}
            return self.master().post("auth/tokens", body)["token"]

        self.valid.append(self.insist([], create))
        self.use(self.cluster.leecher, self.valid[-1])

    def revoke(self) -> None:
        token = self.valid.pop(0)
        self.use(self.cluster.leecher, token)
        self.insist([], lambda: self.master().post("auth/tokens/revoke", {"name": token}), done_if=404)
        self.revoked.append(token)
        until("the refusal of a revoked token", lambda: refuses(self.cluster.leecher, token))

    def check(self) -> None:
        for node in self.cluster.members:
            for token in self.valid:
                self.use(node, token)
            for token in self.revoked:
                until("the refusal of a revoked token", functools.partial(refuses, node, token), MAX_LAG)

    def use(self, node: Node, token: str) -> None:
        require(until("a reply to a token", lambda: accepts(node, token)), f"check 1: {node} refuses a valid token")
