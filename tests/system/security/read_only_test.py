"""With real signatures, a service that may only list finishes the writes that a node has missed, in
gets, listings and a backup, while another node is down."""

import random

from harness import path

LARGE = random.randbytes(400000)


def test_service_that_may_only_list_finishes_missed_writes(clusters):
    cluster = clusters.local(collection=None, service=False)
    certs = "--certs", cluster.issue("service", "police")
    with open(path("large"), "wb") as file:
        file.write(LARGE)
    cluster.kho("collection", "create", "people")
    cluster.grant("police", "people", "list")
    cluster.kho("put", "people", "deleted", "old")

    cluster.stop("c")
    cluster.kho("put", "people", "large", "@" + path("large"))
    cluster.kho("put", "people", "listed", "new")
    cluster.kho("del", "people", "deleted")
    cluster.start("c")
    cluster.stop("b")

    assert cluster.kho("get", "people", "large", *certs).out == LARGE, "the large value is read"
    cluster.kho("get", "people", "deleted", *certs, expect=1)
    cluster.kho("backup", "create", path("backup"), "people", "--unencrypted", *certs)
    result = cluster.kho("ls", "people", *certs)
    assert b"listed" in result.out and b"deleted" not in result.out, "the listing is new: %s" % result
