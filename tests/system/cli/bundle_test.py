"""`kho debug bundle` saves status, map, versions and configuration in a private file, without keys,
values or passwords. It changes nothing, and works if no node responds."""

import base64
import json
import os
import re

import pytest

from harness import KHO, path, run

SECRETS = ("planted-key", "planted-value", "planted-password", "planted-url-password")


@pytest.fixture
def seeds(cluster):
    """Plants the secrets in the cluster and in a configuration file. Returns the seeds in that file."""
    cluster.kho("put", "records", SECRETS[0], SECRETS[1])
    seeds = cluster.kho("local", "status", "--json").json()["cluster"]
    with open(path("password"), "w") as file:
        file.write(SECRETS[2] + "\n")
    with open(path("kho.conf"), "w") as file:
        file.write("cluster = %s\netcd = http://me:%s@127.0.0.1:1\netcd-user = me\n"
                   "etcd-password-file = password\n" % (seeds, SECRETS[3]))
    os.environ["KHO_CONFIG"] = path("kho.conf")
    os.environ["KHO_CERTS"] = cluster.admin
    return seeds


def load(name):
    assert os.stat(path(name)).st_mode & 0o777 == 0o600, name + " has mode 0600"
    with open(path(name)) as file:
        text = file.read()
    for secret in SECRETS:
        for form in (secret, secret.encode().hex(), base64.b64encode(secret.encode()).decode()):
            assert form not in text, "the bundle does not contain " + form
    return json.loads(text)


def test_bundle_has_the_state_but_no_secrets_and_changes_nothing(cluster, seeds):
    before = cluster.kho("cluster", "map", "--json").json()
    name = run(KHO, "debug", "bundle", "--json", "--deadline", "30s").json()["file"]
    assert re.fullmatch(r"kho-debug-\d{8}-\d{6}\.json", name), "the default name: " + name
    bundle = load(name)
    versions, options = bundle["versions"], bundle["configuration"]
    assert (versions["nodes"] == dict.fromkeys("abc", versions["kho"]) and
            os.uname().release in versions["kernel"] and versions["libraries"]["libuv"] and
            versions["libraries"]["libmicrohttpd"][0].isdigit() and
            versions["libraries"]["libcurl"].startswith("libcurl/")), str(versions)
    assert bundle["status"]["health"] == "healthy", str(bundle["status"])
    assert dict(bundle["map"], code="OK") == before, "the bundle has the map"
    assert (options["etcd"] == {"value": "http://REMOVED@127.0.0.1:1",
                                "source": path("kho.conf") + ", line 2: etcd"} and
            options["deadline"] == {"value": "30s", "source": "--deadline"}), str(options)
    assert cluster.kho("cluster", "map", "--json").json() == before, "no probe created its collection"
    assert cluster.kho("debug", "bundle", "-").json()["seeds"] == seeds, "'-' is standard output"


def test_unwritable_file_and_symbolic_link_are_refused(cluster):
    assert "name another file" in cluster.kho("debug", "bundle", "missing/file", expect=6).text, \
        "a file that cannot be written"
    os.symlink("target", path("link"))
    assert ("symbolic link" in cluster.kho("debug", "bundle", path("link"), expect=6).text and
            not os.path.exists(path("target"))), "a symbolic link is not followed"


def test_bundle_replaces_an_earlier_one_even_if_no_node_responds(cluster, seeds):
    name = run(KHO, "debug", "bundle", "--json", "--deadline", "30s").json()["file"]
    cluster.stop("a", "b", "c")
    os.chmod(path(name), 0o644)
    assert "no node responded" in run(KHO, "debug", "bundle", name, "--yes", "--deadline", "500ms").text, "a note"
    bundle = load(name)
    assert (bundle["map"] is None and bundle["status"]["problems"][0]["code"] == "no_response" and
            bundle["versions"]["kernel"] and bundle["configuration"]["cluster"]["value"] == seeds), \
        "a bundle without any node: %s" % bundle
