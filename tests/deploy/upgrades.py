"""Installs and upgrades the chart on a real API server and its controllers. Without a kubelet, no pod runs. Run by manifests.sh."""

import json
import os
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from typing import Any

from containers import shell, until
from specs import CHART, NAMESPACE

IMAGE = "image.repository=registry.example/ipfs-kit"
ALL_VALUES = ",".join(
    [
        "master.replicas=5,master.tlsSecret=tls,master.env.IPFS_KIT_SWARM_CONNECTIONS=5000,service.type=LoadBalancer",
        "worker.storageClass=fast,worker.image=own:1,worker.env.IPFS_KIT_DISCOVERY_MDNS=true,worker.envFrom[0].secretRef.name=s3",
        "worker.volumes[0].name=more,worker.volumes[0].configMap.name=more",
        "worker.volumeMounts[0].name=more,worker.volumeMounts[0].mountPath=/more,userId=auto",
    ]
)


def run(script: str) -> str:
    done = subprocess.run(["bash", "-efc", "-o", "pipefail", script], capture_output=True, text=True)
    if done.returncode != 0:
        raise ChildProcessError(f"{script}: {done.stderr}")
    return done.stdout


def assert_fails(script: str, reason: str) -> None:
    try:
        run(script)
    except ChildProcessError as error:
        assert reason in str(error).removeprefix(script), error
    else:
        raise AssertionError(f"accepted: {script}")


def upgrade(values: str) -> str:
    return f"helm upgrade kit {CHART} --reuse-values --set {values}"


def get(what: str) -> Any:
    return json.loads(run(f"kubectl get {what} -o json"))


def template(role: str) -> Any:
    return get(f"statefulset kit-{role}")["spec"]["template"]


def probe(role: str) -> str:
    return str(template(role)["spec"]["containers"][0]["readinessProbe"]["httpGet"]["path"])


def eviction_policy() -> str:
    return str(get("pdb kit-worker")["spec"]["unhealthyPodEvictionPolicy"])


def await_masters(count: int) -> None:
    def is_current() -> bool:
        found = get("statefulset kit-master")
        status = found["status"]
        is_seen = status.get("observedGeneration") == found["metadata"]["generation"]
        return bool(is_seen and status["replicas"] == count and (count == 0 or status.get("updatedReplicas")))

    until(f"there are {count} master pods", is_current)


def start_control_plane() -> None:
    shell("""openssl genrsa -out accounts.key 2048
        echo token,admin,1,system:masters >tokens.csv
        etcd --data-dir etcd >etcd.log 2>&1 &
        kube-apiserver --etcd-servers http://127.0.0.1:2379 --cert-dir certs --bind-address 127.0.0.1 --advertise-address 127.0.0.1 \\
          --endpoint-reconciler-type none --service-cluster-ip-range 10.0.0.0/24 --token-auth-file tokens.csv \\
          --service-account-issuer https://localhost --service-account-key-file accounts.key \\
          --service-account-signing-key-file accounts.key >apiserver.log 2>&1 &""")
    run(f"""kubectl config set-cluster test --server https://127.0.0.1:6443 --certificate-authority certs/apiserver.crt
        kubectl config set-credentials test --token token
        kubectl config set-context test --cluster test --user test --namespace {NAMESPACE}
        kubectl config use-context test""")
    until("the API server is ready", lambda: run("kubectl get --raw /readyz"))

    shell("""kube-controller-manager --kubeconfig "$KUBECONFIG" --leader-elect=false --secure-port 0 \\
        --controllers statefulset,job,garbagecollector,serviceaccount,pvc-protection >controllers.log 2>&1 &""")
    run(f"kubectl create namespace {NAMESPACE}")
    run(f"kubectl label namespace {NAMESPACE} pod-security.kubernetes.io/{{enforce,warn}}=restricted")
    until("the controllers run", lambda: get("serviceaccount default"))


def restricted_pod_security_accepts_the_chart() -> None:
    apply = "kubectl apply --dry-run=server --validate=strict --warnings-as-errors -f -"
    render = f"helm template ipfs-kit {CHART} --set {IMAGE}"
    run(f"{render} | {apply}")
    run(f"{render},gateway.replicas=2,gateway.settings.gateway.serve=all,recovery.step=recover,recovery.master=0 | {apply}")
    run(f"helm template a.release-with-the-longest-name-that-helm-allows-1234 {CHART} --set {IMAGE},{ALL_VALUES} | {apply}")
    assert_fails(f"{render} | sed 's/runAsNonRoot: true/runAsNonRoot: false/' | {apply}", "PodSecurity")


def bad_values_are_refused() -> None:
    for values, reason in {
        "master.replicas=2": "1, 3 or 5",
        "master.tlsSecrte=kit-tls": "not a value of this chart",
        "userId=0": "above 0",
        "userId=root": "above 0",
        "unhealthyPodEvictionPolicy=always": "AlwaysAllow or",
        "worker.readinessPath=/health": "/settled or /ready",
        "worker.settings=text": "is a map",
        "recovery.step=true": "stop, recover, restore",
        "recovery.step=recover": "from 0 to 2",
        "recovery.step=recover,recovery.master=3": "from 0 to 2",
        "recovery.step=restore": "set recovery.backup",
    }.items():
        assert_fails(f"helm template kit {CHART} --set {IMAGE},{values}", reason)


def the_released_chart_is_upgraded() -> None:
    run(f"helm install kit released/helm/ipfs-kit --set {IMAGE}")
    assert_fails(upgrade("master.replicas=1"), "can lose the quorum")

    # This chart's default image is newer.
    assert "can lose content" not in run(f"helm upgrade kit {CHART} --set {IMAGE}")
    assert probe("master") == probe("worker") == "/settled"

    # The released image may lack /settled.
    released_image = f"{IMAGE},image.tag=0.1.0"
    for command in f"helm upgrade kit {CHART} --set {released_image}", upgrade(released_image):
        run("helm rollback kit 1")
        assert "can lose content" in run(command)
        assert probe("master") == probe("worker") == "/ready"
        assert eviction_policy() == "AlwaysAllow"

    assert "can lose content" not in run(upgrade("image.tag=next"))
    assert probe("master") == probe("worker") == "/settled"


def new_values_work_without_their_defaults() -> None:
    run("kubectl create serviceaccount archiver")
    run(upgrade("gateway.replicas=1,worker.serviceAccountName=archiver,worker.podAnnotations.team=7,worker.settings.storage.gc=true"))
    until("the gateway has a pod", lambda: get("pod kit-gateway-0"))
    before = template("worker")
    assert before["spec"]["serviceAccountName"] == "archiver"
    assert before["metadata"]["annotations"]["team"] == "7"

    run(upgrade("worker.settings.storage.gc=false"))
    assert template("worker") != before, "the pods would keep their old settings"


def storage_is_raised() -> None:
    pod = get("pod kit-gateway-0")["metadata"]["uid"]
    assert_fails(upgrade("gateway.storage=1024Gi"), "delete statefulset kit-gateway --cascade=orphan")
    run("kubectl delete statefulset kit-gateway --cascade=orphan")
    run(upgrade("gateway.storage=1024Gi"))
    until("the new StatefulSet adopts the pod", lambda: get("pod kit-gateway-0")["metadata"].get("ownerReferences"))
    assert get("pod kit-gateway-0")["metadata"]["uid"] == pod
    assert get("statefulset kit-gateway")["spec"]["volumeClaimTemplates"][0]["spec"]["resources"]["requests"]["storage"] == "1Ti"


def fewer_masters_need_a_confirmation_each_time() -> None:
    await_masters(3)
    for pod in "kit-master-1", "kit-master-2":
        assert_fails(upgrade("master.replicas=1"), f"cluster rm {pod}")
        run(f"kubectl annotate pod {pod} ipfs-kit/removed=true")
    run(upgrade("master.replicas=1"))
    await_masters(1)
    assert eviction_policy() == "IfHealthyBudget"

    run(upgrade("master.replicas=3"))
    await_masters(3)
    assert_fails(upgrade("master.replicas=1"), "can lose the quorum")


def stop_masters() -> None:
    run(upgrade("recovery.step=stop"))
    await_masters(0)


def upgrade_with_job(values: str, phase: str) -> None:
    """Ends the Job's pod in this phase, in place of a kubelet. recovery.py runs its command."""
    find = "kubectl get pod -l job-name=kit-recovery --field-selector status.phase=Pending -o name"
    with ThreadPoolExecutor() as pool:
        helm = pool.submit(run, upgrade(values))
        until("the Job has a pod", lambda: helm.done() or run(find))
        assert not helm.done(), helm.result()
        run(f"kubectl patch $({find}) --subresource status -p '{json.dumps({'status': {'phase': phase}})}'")
        assert (helm.exception() is None) == (phase == "Succeeded"), helm.exception()


def a_failed_recovery_is_rolled_back() -> None:
    revision = json.loads(run("helm status kit -o json"))["version"]
    stop_masters()
    upgrade_with_job("recovery.step=recover,recovery.master=0", "Failed")
    run(f"helm rollback kit {revision}")
    await_masters(3)
    run(upgrade(IMAGE))


def recover_keeps_its_order() -> None:
    assert_fails(upgrade("recovery.step=recover,recovery.master=1"), "masters still run")
    stop_masters()
    upgrade_with_job("recovery.step=recover,recovery.master=0", "Failed")
    upgrade_with_job("recovery.step=recover,recovery.master=1", "Succeeded")
    assert_fails(upgrade("recovery.step="), "delete pvc data-kit-master-0 data-kit-master-2'")

    run("kubectl delete pvc data-kit-master-0 data-kit-master-2")
    assert_fails(upgrade("recovery.step=,master.replicas=1"), "has to include the recovered master")
    run(upgrade("recovery.step="))
    await_masters(3)


def restore_hands_its_volume_to_the_first_master() -> None:
    stop_masters()
    run("kubectl delete pvc data-kit-master-{0,1,2}")
    upgrade_with_job("recovery.step=restore,recovery.backup.secret.secretName=kit-backup", "Succeeded")
    restored = get("pvc data-kit-master-0")["metadata"]["uid"]

    run(upgrade("recovery.step="))
    await_masters(3)
    claim = get("pvc data-kit-master-0")["metadata"]
    assert claim["uid"] == restored and "deletionTimestamp" not in claim


def main() -> None:
    os.chdir(sys.argv[1])
    # Helm and kubectl keep caches there.
    os.environ["HOME"] = sys.argv[1]
    start_control_plane()

    # Each continues with the release that the one before has left.
    for test in [
        restricted_pod_security_accepts_the_chart,
        bad_values_are_refused,
        the_released_chart_is_upgraded,
        new_values_work_without_their_defaults,
        storage_is_raised,
        fewer_masters_need_a_confirmation_each_time,
        a_failed_recovery_is_rolled_back,
        recover_keeps_its_order,
        restore_hands_its_volume_to_the_first_master,
    ]:
        test()
        print("ok   ", test.__name__.replace("_", " "))


if __name__ == "__main__":
    main()
