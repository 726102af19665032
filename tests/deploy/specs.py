"""Reads what each container runs from the Dockerfile, the Compose file and the rendered chart."""

import json
import subprocess
from collections.abc import Iterator
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import yaml

DEPLOY = Path(__file__).resolve().parents[2] / "deploy"
CHART = DEPLOY / "helm/ipfs-kit"
NAMESPACE = "storage"
# In place of a developer's .env.
NO_VARIABLES = Path("/dev/null")
# A command, or the port and path of a GET.
Probe = list[str] | tuple[int, str]


@dataclass
class Image:
    dockerfile: str
    # Where cluster.sh puts its files, below the scratch folder.
    files: str

    def instructions(self, name: str) -> list[str]:
        lines = (DEPLOY / "image" / self.dockerfile).read_text().splitlines()
        return [line.removeprefix(f"{name} ") for line in lines if line.startswith(f"{name} ")]

    def env(self) -> dict[str, str]:
        return dict(pair.split("=") for line in self.instructions("ENV") for pair in line.split())


IMAGES = {"ipfs-kit": Image("Dockerfile", "image/rootfs"), "ipfs-kit-worker": Image("worker.Dockerfile", "worker-image")}


@dataclass
class Spec:
    image: Image
    hostname: str
    dns_names: list[str]
    command: list[str]
    env: dict[str, str]
    user: str
    # The volume's name for each path in the container; None for an anonymous volume.
    volumes: dict[str, str | None]
    temporary: list[str]
    # Secrets and settings, by their path in the container.
    files: dict[str, bytes]
    grace_seconds: int
    readiness: Probe | None = None
    liveness: list[Probe] = field(default_factory=list)
    min_ready_seconds: int = 0


def compose_file(deploy: Path = DEPLOY, variables: Path = NO_VARIABLES) -> Any:
    command = ["docker-compose", "-f", deploy / "compose/compose.yaml", "--env-file", variables, "config", "--format", "json"]
    return json.loads(subprocess.check_output(command))


def compose(folder: Path, deploy: Path = DEPLOY, variables: Path = NO_VARIABLES) -> Iterator[Spec]:
    file = compose_file(deploy, variables)
    secrets = {name: (folder / "secrets" / Path(secret["file"]).name).read_bytes() for name, secret in file["secrets"].items()}
    for name, service in file["services"].items():
        image = IMAGES.get(service["image"])
        if not image:
            continue
        kind, *probe = service["healthcheck"]["test"]
        assert kind == "CMD", "the image has no shell"
        for replica in range(service.get("deploy", {}).get("replicas", 1)):
            yield Spec(
                image=image,
                hostname=service.get("hostname", f"{name}-replica{replica}"),
                dns_names=[name, *(service["networks"]["default"] or {}).get("aliases", [])],
                command=json.loads(image.instructions("ENTRYPOINT")[0]) + service["command"],
                env=image.env() | service["environment"],
                user=image.instructions("USER")[0],
                volumes={volume["target"]: volume.get("source") for volume in service["volumes"]},
                temporary=service["tmpfs"],
                files={secret["target"]: secrets[secret["source"]] for secret in service["secrets"]},
                readiness=probe,
                grace_seconds=int(service["stop_grace_period"].removesuffix("s")),
            )


class Chart:
    """The chart with these values, as `--set` takes them. Each Secret is a folder of that name in `folder`."""

    def __init__(self, folder: Path, *values: str, release: str = "kit"):
        self.folder = folder
        settings = ",".join(["image.repository=ipfs-kit", "secretName=secrets", *values])
        rendered = subprocess.check_output(["helm", "template", release, CHART, "-n", NAMESPACE, "--set", settings])
        self.objects = [one for one in yaml.safe_load_all(rendered) if one]

    def of_kind(self, kind: str) -> dict[str, Any]:
        return {one["metadata"]["name"]: one for one in self.objects if one["kind"] == kind}

    def pods(self) -> Iterator[Spec]:
        for name, one in self.of_kind("StatefulSet").items():
            stateful_set = one["spec"]
            assert stateful_set["podManagementPolicy"] == "Parallel", "the scenarios start all pods at once"
            claims = [claim["metadata"]["name"] for claim in stateful_set["volumeClaimTemplates"]]
            for ordinal in range(stateful_set["replicas"]):
                spec = self.pod(f"{name}-{ordinal}", stateful_set["template"], claims)
                spec.min_ready_seconds = stateful_set["minReadySeconds"]
                yield spec

    def job(self) -> Spec:
        [(name, job)] = self.of_kind("Job").items()
        return self.pod(name, job["spec"]["template"], [])

    def pod(self, name: str, template: Any, claims: list[str]) -> Spec:
        pod = template["spec"]
        [container] = pod["containers"]
        mounts = {mount["name"]: mount["mountPath"] for mount in container["volumeMounts"]}
        image = IMAGES[container["image"].split(":")[0]]
        spec = Spec(
            image=image,
            hostname=name,
            dns_names=list(self.dns_names(template["metadata"]["labels"])),
            command=container["command"],
            env=image.env() | self.env(name, container),
            user="{runAsUser}:{runAsGroup}".format(**pod["securityContext"]),
            volumes={mounts[claim]: f"{claim}-{name}" for claim in claims},
            temporary=[],
            files={},
            grace_seconds=pod["terminationGracePeriodSeconds"],
        )

        for volume in pod["volumes"]:
            path = mounts[volume["name"]]
            if "emptyDir" in volume:
                spec.temporary.append(path)
            elif "persistentVolumeClaim" in volume:
                spec.volumes[path] = volume["persistentVolumeClaim"]["claimName"]
            else:
                spec.files |= {f"{path}/{file}": content for file, content in self.files(volume).items()}

        if "readinessProbe" in container:
            spec.readiness = http_probe(container, "readinessProbe")
            spec.liveness = [http_probe(container, "startupProbe"), http_probe(container, "livenessProbe")]
        return spec

    def dns_names(self, labels: dict[str, str]) -> Iterator[str]:
        """Only the services that resolve to pods that are not ready."""
        for name, one in self.of_kind("Service").items():
            service = one["spec"]
            lists_all = service.get("clusterIP") == "None" and service.get("publishNotReadyAddresses")
            if lists_all and service["selector"].items() <= labels.items():
                yield f"{name}.{NAMESPACE}.svc.cluster.local"

    def env(self, pod_name: str, container: Any) -> dict[str, str]:
        env: dict[str, str] = {}
        for source in container.get("envFrom", []):
            env |= {name: value.decode() for name, value in self.secret(source["secretRef"]["name"]).items()}

        fields = {"metadata.name": pod_name}
        for variable in container["env"]:
            source = variable.get("valueFrom")
            env[variable["name"]] = fields[source["fieldRef"]["fieldPath"]] if source else variable["value"]
        return env

    def files(self, volume: Any) -> dict[str, bytes]:
        if "configMap" in volume:
            return {name: text.encode() for name, text in self.of_kind("ConfigMap")[volume["configMap"]["name"]]["data"].items()}
        secret = self.secret(volume["secret"]["secretName"])
        return {item["path"]: secret[item["key"]] for item in volume["secret"].get("items", [])} or secret

    def secret(self, name: str) -> dict[str, bytes]:
        return {file.name: file.read_bytes() for file in (self.folder / name).iterdir()}


def http_probe(container: Any, kind: str) -> Probe:
    ports = {port["name"]: port["containerPort"] for port in container["ports"]}
    get = container[kind]["httpGet"]
    return ports[get["port"]], get["path"]
