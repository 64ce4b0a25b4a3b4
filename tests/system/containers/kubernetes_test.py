"""A real API server accepts the manifests and the commands of node/doc/install.md, and the manifests keep the
settings that prevent outages. No pod runs, so the readiness probe is tried on nodes outside Kubernetes."""

import json
import os
import pathlib
import re
import secrets
import shutil
import subprocess

import pytest

from clusters import issue
from guide import blocks
from harness import BIN, ROOT, path, run, start_subprocess, wait_for
from members import free_ports

TOOLS = os.environ.get("KHO_TOOLS", ROOT + "/build-tools") + "/kubernetes/bin"
DNS_CACHE_S = 30
pytestmark = [pytest.mark.slow, pytest.mark.unsanitized]


def shell(commands, expect=0, **variables):
    """Runs commands in the test's directory. A warning of the API server is an error."""
    return run("bash", "-ec", 'kubectl() { command kubectl --warnings-as-errors "$@"; }\n' + commands, expect=expect,
               within=300, environment={"PATH": ":".join([BIN, TOOLS, os.environ["PATH"]]), "HOME": path(),
                                        "KUBECONFIG": path("kubeconfig"), **variables})


def start_api_server():
    """Starts etcd and an API server on loopback, and returns their processes."""
    port, client_port, peer_port = free_ports(3)
    etcd, token = "http://127.0.0.1:%d" % client_port, secrets.token_hex()
    pathlib.Path(path("tokens")).write_text(token + ",admin,1,system:masters\n")
    shell(f"""
        openssl req -x509 -newkey rsa:2048 -noenc -subj /CN=api -addext subjectAltName=IP:127.0.0.1 \\
            -keyout https.key -out https.pem
        kubectl config set-cluster test --server https://127.0.0.1:{port} --certificate-authority https.pem
        kubectl config set-credentials test --token {token}
        kubectl config set-context test --cluster test --user test --namespace kho
        kubectl config use-context test""")

    commands = [
        f"""etcd --data-dir etcd --listen-client-urls {etcd} --advertise-client-urls {etcd} --unsafe-no-fsync
            --listen-peer-urls http://127.0.0.1:{peer_port}""",
        f"""kube-apiserver --etcd-servers {etcd} --bind-address 127.0.0.1 --secure-port {port}
            --advertise-address 127.0.0.1 --endpoint-reconciler-type none --service-cluster-ip-range 10.96.0.0/24
            --tls-cert-file https.pem --tls-private-key-file https.key --token-auth-file tokens
            --service-account-issuer test --service-account-key-file https.pem
            --service-account-signing-key-file https.key"""]
    with open(path("api.log"), "wb") as log:
        processes = [start_subprocess([TOOLS + "/" + program, *options], stdout=log, stderr=subprocess.STDOUT)
                     for program, *options in map(str.split, commands)]
    wait_for("the API server", lambda: shell("sleep 2; kubectl get --raw /readyz", expect=None).code == 0, 300)
    return processes


@pytest.fixture(scope="module")
def objects():
    """Follows the guide in a restricted namespace. Returns what the server has stored, by kind and name."""
    if not os.path.exists(TOOLS + "/kube-apiserver"):
        pytest.skip("Kubernetes is missing; install micromamba, and run tests/lib/install-deps --full")
    shutil.copytree(ROOT + "/node/dist/kubernetes", path(), dirs_exist_ok=True)
    processes = start_api_server()

    shell("""kubectl create namespace kho
             kubectl create serviceaccount default
             kubectl label namespace kho pod-security.kubernetes.io/{enforce,warn}=restricted""")
    for heading in "Run three nodes", "Run a service", "Run the gateway":
        shell(blocks("install.md", heading)[0])

    stored = json.loads(shell("kubectl get all,poddisruptionbudgets,secrets,configmaps -o json").text)
    for process in processes:
        process.kill()
    return {(item["kind"], item["metadata"]["name"]): item for item in stored["items"]}


def pods(objects):
    """Returns the specification of each workload's pods, by the workload's name."""
    return {name: item["spec"].get("template", item)["spec"] for (kind, name), item in objects.items()
            if kind in ("Pod", "Deployment", "StatefulSet")}


def secret_files(objects, pod, pod_name=""):
    """Returns the Secret behind each file that a pod's container sees, and checks the modes of those files."""
    container, = pod["containers"]
    volumes, files = {volume["name"]: volume for volume in pod["volumes"]}, {}
    for mount in container["volumeMounts"]:
        volume = volumes.get(mount["name"], {})
        if source := volume.get("secret"):
            content = dict.fromkeys(objects["Secret", source["secretName"]]["data"], source["secretName"])
        elif source := volume.get("projected"):
            items = [(part["secret"]["name"], item) for part in source["sources"] for item in part["secret"]["items"]]
            assert all(item["key"] in objects["Secret", name]["data"] for name, item in items)
            content = {item["path"]: name for name, item in items}
        else:
            continue
        assert source["defaultMode"] == 0o440 and "fsGroup" in pod["securityContext"]

        if "subPathExpr" in mount:
            files[mount["mountPath"]] = content[mount["subPathExpr"].replace("$(POD)", pod_name)]
        else:
            files |= {mount["mountPath"] + "/" + name: secret for name, secret in content.items()}
    return files


def test_programs_know_their_options_and_find_their_files(objects):
    assert sorted(pods(objects)) == ["kho", "kho-admin", "kho-repair", "kho-s3", "tax"]
    for pod in pods(objects).values():
        args, files = pod["containers"][0]["args"], secret_files(objects, pod, "kho-0")
        for option, _, value in (word.partition("=") for word in args if word.startswith("--")):
            assert re.search(option + r"\s", shell("{0} help {1}; {0} help options".format(*args), expect=None).text)
            assert not value.startswith("/") or value in files or value + "/key.pem" in files


def test_no_pod_sees_the_keys_of_another_node(objects):
    nodes, others = {"kho-0", "kho-1", "kho-2"}, pods(objects)
    node_pod = others.pop("kho")
    for name in nodes:
        assert set(secret_files(objects, node_pod, name).values()) == {name, "kho-probe"}
    for pod in others.values():
        assert nodes.isdisjoint(secret_files(objects, pod).values())

    assert len({objects["Secret", name]["data"]["master-key"] for name in nodes}) == 3
    assert not any(pod["automountServiceAccountToken"] for pod in pods(objects).values())


def test_one_node_stops_at_a_time(objects):
    nodes, budget, service = (objects[kind, "kho"]["spec"] for kind in ("StatefulSet", "PodDisruptionBudget", "Service"))
    assert budget["maxUnavailable"] == 1 and budget["selector"] == nodes["selector"]
    assert service["publishNotReadyAddresses"] and service["selector"] == nodes["selector"]["matchLabels"]
    assert pods(objects)["kho"]["containers"][0]["readinessProbe"]["initialDelaySeconds"] > DNS_CACHE_S


def test_gateway_has_its_own_shared_memory(objects):
    pod = pods(objects)["kho-s3"]
    name, = (mount["name"] for mount in pod["containers"][0]["volumeMounts"] if mount["mountPath"] == "/dev/shm")
    assert {"name": name, "emptyDir": {"medium": "Memory"}} in pod["volumes"]


def test_node_with_an_empty_volume_is_not_ready(objects, clusters):
    probe = pods(objects)["kho"]["containers"][0]["readinessProbe"]["exec"]["command"][-1]
    cluster = clusters.loopback()
    certs, (a, b, c) = issue("monitor", "probe"), cluster

    def is_ready(node):
        command = probe.replace("127.0.0.1", node.address).replace("/probe", '"$PROBE"')
        return shell(command, expect=None, POD=node.name, PROBE=certs).code == 0

    wait_for("all nodes are ready", lambda: all(map(is_ready, (a, b, c))))

    c.kill()
    shutil.rmtree(c.data)
    c.init_data_dir()
    c.start()
    assert not is_ready(c)
    wait_for("the others are ready", lambda: is_ready(a) and is_ready(b))

    cluster.kho("node", "replace", "c", "c", c.address)
    wait_for("the replaced node is ready", lambda: is_ready(c))
