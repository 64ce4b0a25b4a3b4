"""The guide's commands create a secured cluster and give services access, both with `kho cert` and
with certificates from the openssl command alone."""

import shutil

import pytest

from guide import Site, blocks
from harness import path

RECORD = "people", "001099012345"


@pytest.fixture
def site(clusters):
    return Site(clusters)


def create_cluster_with(site, certificates):
    """Starts each node with the arguments that the guide gives to the first one."""
    _, run_node, create_cluster, _ = blocks("security.md", "Create a secured cluster")
    site.follow(certificates, certs=None)
    add_key, run_node = run_node.replace("key-a", path("key-a")).splitlines()
    for node in site.nodes:
        site.follow(add_key[:-1] + node.name, certs=None)
        words = run_node.replace("data-a", path("data-a")).replace("pki/", path("pki") + "/").split()
        assert words[:2] == ["kho-node", "run"] and words[-2] == "--listen", "the node's command"
        node.data, *node.security = (word[:-1] + node.name if word.endswith(("-a", "/a")) else word
                                     for word in words[2:-2])
        node.start()
    site.follow(create_cluster, certs=None)


def check_secured(site):
    site.kho("put", *RECORD, "An")
    assert site.follow(blocks("security.md", "Set up the service")[0]).out.endswith(b"An"), "a get"
    site.check_refused("EDENIED", "put", *RECORD, "Binh", certs="pki/service/tax")
    site.check_refused("EPLAINTEXT", "get", *RECORD, certs=None)


def test_guide_works_with_kho_cert(site):
    create_ca, _, _, settings = blocks("security.md", "Create a secured cluster")
    create_cluster_with(site, create_ca)
    site.follow(settings + blocks("security.md", "Give a service access")[0], certs=None)
    check_secured(site)
    site.kho("erase", "people", "001099099999", "--group", "--accept-absent", "--receipt", "receipts")  # It has groups.
    site.follow("".join(blocks("security.md", "Keep the key on the service's machine")))
    shutil.copytree(path("for-customs"), path("customs"), dirs_exist_ok=True)
    site.kho("grant", "add", "customs", "people", "read", "--purpose", "test", "--until", "1d")
    assert site.kho("get", *RECORD, certs="customs").out == b"An", "the agency's own key works"
    site.follow(*blocks("security.md", "Limit a service"))
    assert site.kho("limit", "ls", "--json").json()["limits"][0]["operations"] == 5000, "the limit is set"


def test_guide_works_with_an_external_ca(site):
    create_cluster_with(site, *blocks("security.md", "Use an external CA"))
    site.kho("collection", "create", "people")
    site.kho("grant", "add", "tax", "people", "read", "--purpose", "assessment", "--until", "1d")
    check_secured(site)
    site.kho("cert", "revoke", "pki/service/tax")
    site.check_refused("ECERTREVOKED", "get", *RECORD, certs="pki/service/tax")
