"""Founds a cluster with the defaults of Compose and the chart, and reads from its gateways. Run by cluster.sh."""

from http.client import HTTPConnection, HTTPResponse

import specs
from containers import Container, until
from deployment import FOLDER, TOKEN, await_healthy, chart, kubernetes_network, passed, start, stop, store

PORT = 8080


def assert_private(master: Container, gateway: Container) -> None:
    [(cid, content)] = store(master, 1).items()

    def get(**headers: str) -> HTTPResponse:
        connection = HTTPConnection(gateway.address, PORT, timeout=60)
        connection.request("GET", f"/ipfs/{cid}", headers=headers)
        return connection.getresponse()

    until("the gateway serves a pin for a token", lambda: get(Authorization=f"Bearer {TOKEN}").read() == content)
    status = get().status
    assert status == 401, f"{gateway.name} answers {status} without a token"


def main() -> None:
    network = kubernetes_network()
    services = list(specs.compose(FOLDER))
    # The Compose file opens no gateway, so a worker's stands in.
    services[-1].env["IPFS_KIT_GATEWAY_ADDRESS"] = f"0.0.0.0:{PORT}"
    members = start(services, network)
    await_healthy(members)
    assert_private(members[0], members[-1])
    stop(members)
    passed("Compose: a worker's gateway needs a token")

    *members, gateway = start(chart("gateway.replicas=1").pods(), network)
    await_healthy(members)
    assert_private(members[0], gateway)
    passed("chart: the gateway is ready, and needs a token")


if __name__ == "__main__":
    main()
