"""Runs the chart with its optional values, and sees the effect of each. Run by cluster.sh."""

import json
import ssl
from http.client import HTTPResponse, HTTPSConnection

import garage
from containers import SUBNET, Container, shell, until
from deployment import FOLDER, TOKEN, await_healthy, chart, kubernetes_network, passed, start, store
from s3_servers import Minio

USER = 1000680000
VALUES = [
    f"userId={USER}",
    "master.replicas=1",
    "master.tlsSecret=tls",
    "master.env.IPFS_KIT_LOG=debug",
    "worker.settings.storage.max=50000000",
    "worker.envFrom[0].secretRef.name=s3",
    "worker.volumes[0].name=inputs,worker.volumes[0].persistentVolumeClaim.claimName=inputs",
    "worker.volumeMounts[0].name=inputs,worker.volumeMounts[0].mountPath=/inputs",
    "master.settings.cluster.private=false",
    "gateway.replicas=1",
    "gateway.tlsSecret=tls",
]


def write_secrets() -> None:
    shell(f"""cd {FOLDER}; mkdir tls s3
        openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=kit -keyout tls/tls.key -out tls/tls.crt 2>/dev/null""")
    for name, value in garage.KEY.items():
        (FOLDER / "s3" / name).write_text(value)


def get(member: Container, port: int, path: str, **headers: str) -> HTTPResponse:
    context = ssl.create_default_context(cafile=FOLDER / "tls/tls.crt")
    # As in Kubernetes, the certificate does not name the pod's address.
    context.check_hostname = False
    connection = HTTPSConnection(member.address, port, timeout=60, context=context)
    connection.request("GET", path, headers=headers)
    return connection.getresponse()


def main() -> None:
    write_secrets()
    master, *workers, gateway = start(chart(*VALUES).pods(), kubernetes_network())
    worker = workers[0]
    await_healthy([master, *workers])
    [(cid, content)] = store(master, 1).items()

    assert get(master, 5001, "/api/v2/cluster/status", Authorization=f"Bearer {TOKEN}").status == 200
    assert get(master, 5001, "/api/v2/cluster/status").status == 401
    passed("the API has TLS; probes and commands in the pod still work")

    assert (worker.root / "data/repo").stat().st_uid == USER
    assert json.loads(worker.run("repo", "stat", "--format", "json"))["storage_max"] == 50_000_000
    assert '"debug"' in (FOLDER / f"{master.name}.log").read_text().lower()
    (FOLDER / "volumes/inputs/file").write_text("not pinned in the cluster")
    private = worker.run("add", "-Q", "/inputs/file").decode().strip()
    passed("user ID, settings file, variable and volume")

    until("the gateway serves a pin", lambda: get(gateway, 8080, f"/ipfs/{cid}").read() == content)
    assert get(gateway, 8080, f"/ipfs/{private}").status == 404
    passed("the gateway serves only the cluster's pins, with TLS")

    with garage.scope():
        bucket = Minio(host=f"{SUBNET}.1")
        worker.run("tier", "add", "cold", f"s3://{bucket.bucket}/kit", "--endpoint", bucket.endpoint, "--region", "garage")
        assert json.loads(worker.run("tier", "archive", cid, "--format", "json"))["bytes"] >= len(content)
        assert worker.run("cat", cid) == content
    passed("a worker archives to S3 with the Secret's key")


if __name__ == "__main__":
    main()
