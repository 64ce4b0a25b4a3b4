"""The guide's commands create a secured cluster and give services access, both with `kho cert` and
with certificates from the openssl command alone."""

import os
import shutil

from guide import Site, blocks
from harness import check, done, path, say

RECORD = "people", "001099012345"
site = Site()
create_ca, run_node, create_cluster, settings = blocks("security.md", "Create a secured cluster")


def create_cluster_with(certificates):
    """Starts each node with the arguments that the guide gives to the first one."""
    site.follow(certificates, certs=None)
    for node in site.nodes:
        words = run_node.replace("data-a", path("data-a")).replace("pki/", path("pki") + "/").split()
        check(words[:2] == ["kho-node", "run"] and words[-2] == "--listen", "the node's command")
        node.data, *node.options = (word[:-1] + node.name if word.endswith(("-a", "/a")) else word
                                    for word in words[2:-2])
        node.start()
    site.follow(create_cluster, certs=None)


def check_secured():
    site.kho("put", *RECORD, "An")
    check(site.follow(blocks("security.md", "Set up the service")[0]).out.endswith(b"An"), "a get")
    site.check_refused("EDENIED", "put", *RECORD, "Binh", certs="pki/service/tax")
    site.check_refused("EPLAINTEXT", "get", *RECORD, certs=None)


say("kho cert")
create_cluster_with(create_ca)
site.follow(settings + blocks("security.md", "Give a service access")[0], certs=None)
check_secured()
site.follow("".join(blocks("security.md", "Keep the key on the service's machine")))
shutil.copytree(path("for-customs"), path("customs"), dirs_exist_ok=True)
site.kho("grant", "add", "customs", "people", "read", "--purpose", "test", "--until", "1d")
check(site.kho("get", *RECORD, certs="customs").out == b"An", "the agency's own key works")
site.follow(*blocks("security.md", "Limit a service"))
check(site.kho("limit", "--json").json()["limits"][0]["operations"] == 5000, "the limit is set")
for node in site.nodes:
    node.stop()
    shutil.rmtree(node.data)
shutil.rmtree(path("pki"))
os.remove(path("kho.map"))

say("openssl")
create_cluster_with(*blocks("security.md", "Use an external CA"))
site.kho("collection", "create", "people")
site.kho("grant", "add", "tax", "people", "read", "--purpose", "assessment", "--until", "1d")
check_secured()
site.kho("cert", "revoke", "pki/service/tax")
site.check_refused("ECERTREVOKED", "get", *RECORD, certs="pki/service/tax")
done()
