"""Reads what each container runs from the Dockerfile, the Compose file and the rendered chart."""

import json
import subprocess
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import yaml

DEPLOY = Path(__file__).resolve().parents[2] / "deploy"
NAMESPACE = "storage"
# A command, or the port and path of a GET.
Probe = list[str] | tuple[int, str]


@dataclass
class Spec:
    hostname: str
    dns_names: list[str]
    command: list[str]
    env: dict[str, str]
    user: str
    volumes: list[str]
    temporary: list[str]
    # The name of the secret's file for each path in the container.
    secrets: dict[str, str]
    readiness: Probe
    liveness: list[Probe]
    grace_seconds: int


def instructions(name: str) -> list[str]:
    lines = (DEPLOY / "image/Dockerfile").read_text().splitlines()
    return [line.removeprefix(f"{name} ") for line in lines if line.startswith(f"{name} ")]


def image_env() -> dict[str, str]:
    return dict(pair.split("=") for line in instructions("ENV") for pair in line.split())


def compose_file() -> Any:
    return json.loads(subprocess.check_output(["docker-compose", "-f", DEPLOY / "compose/compose.yaml", "config", "--format", "json"]))


def compose() -> Iterator[Spec]:
    file = compose_file()
    for name, service in file["services"].items():
        if service["image"] != "ipfs-kit":
            continue
        kind, *probe = service["healthcheck"]["test"]
        assert kind == "CMD", "the image has no shell"
        for replica in range(service.get("deploy", {}).get("replicas", 1)):
            yield Spec(
                hostname=service.get("hostname", f"{name}{replica}"),
                dns_names=[name],
                command=json.loads(instructions("ENTRYPOINT")[0]) + service["command"],
                env=image_env() | service["environment"],
                user=instructions("USER")[0],
                volumes=[volume["target"] for volume in service["volumes"]],
                temporary=service["tmpfs"],
                secrets={secret["target"]: Path(file["secrets"][secret["source"]]["file"]).name for secret in service["secrets"]},
                readiness=probe,
                liveness=[],
                grace_seconds=int(service["stop_grace_period"].removesuffix("s")),
            )


def chart() -> Iterator[Spec]:
    render = ["helm", "template", "kit", str(DEPLOY / "helm/ipfs-kit"), "-n", NAMESPACE, "--set", "image.repository=ipfs-kit"]
    objects = list(yaml.safe_load_all(subprocess.check_output(render)))
    # Only these services resolve to pods that are not ready.
    headless = [one for one in objects if one["spec"].get("clusterIP") == "None" and one["spec"].get("publishNotReadyAddresses")]
    for one in objects:
        if one["kind"] == "StatefulSet":
            labels = one["spec"]["template"]["metadata"]["labels"].items()
            services = [service["metadata"]["name"] for service in headless if service["spec"]["selector"].items() <= labels]
            yield from pods(one["metadata"]["name"], one["spec"], services)


def pods(name: str, stateful_set: Any, services: list[str]) -> Iterator[Spec]:
    assert stateful_set["podManagementPolicy"] == "Parallel", "the scenario starts all pods at once"
    pod = stateful_set["template"]["spec"]
    [container] = pod["containers"]
    ports = {port["name"]: port["containerPort"] for port in container["ports"]}
    mounts = {mount["name"]: mount["mountPath"] for mount in container["volumeMounts"]}
    secrets = [(mounts[volume["name"]], item) for volume in pod["volumes"] if "secret" in volume for item in volume["secret"]["items"]]

    def probe(kind: str) -> Probe:
        return ports[container[kind]["httpGet"]["port"]], container[kind]["httpGet"]["path"]

    for ordinal in range(stateful_set["replicas"]):
        yield Spec(
            hostname=f"{name}-{ordinal}",
            dns_names=[f"{service}.{NAMESPACE}.svc.cluster.local" for service in services],
            command=container["command"],
            env=image_env() | {variable["name"]: variable["value"] for variable in container["env"]},
            user="{runAsUser}:{runAsGroup}".format(**pod["securityContext"]),
            volumes=[mounts[claim["metadata"]["name"]] for claim in stateful_set["volumeClaimTemplates"]],
            temporary=[mounts[volume["name"]] for volume in pod["volumes"] if "emptyDir" in volume],
            secrets={f"{folder}/{item['path']}": item["key"] for folder, item in secrets},
            readiness=probe("readinessProbe"),
            liveness=[probe("startupProbe"), probe("livenessProbe")],
            grace_seconds=pod["terminationGracePeriodSeconds"],
        )
