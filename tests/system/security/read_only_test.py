"""With real signatures, a service that may only list finishes the writes that a node has missed, in
gets, listings and a backup, while another node is down."""

import random

import pytest

from harness import path

LARGE = random.randbytes(400000)


@pytest.mark.guard
def test_service_that_may_only_list_finishes_missed_writes(clusters):
    cluster = clusters.local(collection=None, service=False)
    certs = "--certs", cluster.issue("service", "police")
    with open(path("large"), "wb") as file:
        file.write(LARGE)
    for mode in ("register", "cas"):
        cluster.kho("collection", "create", mode, "--mode", mode)
        cluster.grant("police", mode, "list")
        cluster.kho("put", mode, "deleted", "old")

    cluster.stop("c")
    for mode in ("register", "cas"):
        cluster.kho("put", mode, "large", "@" + path("large"))
        cluster.kho("put", mode, "listed", "new")
        cluster.kho("del", mode, "deleted")
    cluster.start("c")
    cluster.stop("b")

    for mode in ("register", "cas"):
        assert cluster.kho("get", mode, "large", *certs).out == LARGE, "the large value is read"
        cluster.kho("get", mode, "deleted", *certs, expect=1)
    cluster.kho("backup", path("backup"), "cas", *certs)
    for mode in ("register", "cas"):
        result = cluster.kho("ls", mode, *certs)
        assert b"listed" in result.out and b"deleted" not in result.out, "the listing is new: %s" % result
