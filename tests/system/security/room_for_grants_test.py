"""The room for grants in the map, and what a full map still allows."""

import os
import pathlib
import re

import pytest

from clusters import issue
from copies import refused
from harness import path


def apply(cluster, count, *options, rights="list,write,erase", collections=27, expect=0):
    """Applies a policy that spreads `count` grants over the collections c0, c1 and so on."""
    lines = []
    for collection in range(collections):
        lines.append(f"[collection c{collection}]")
        lines += [f"grant = s{number // collections} purpose=work rights={rights} until=2090-01-01"
                  for number in range(collection, count, collections)]
    pathlib.Path(path("policy")).write_text("\n".join([*lines, "[end]\n"]))
    return cluster.kho("policy", "apply", "policy", "--yes", "--json", *options, expect=expect)


def room_of(cluster, **shape):
    refusal = apply(cluster, 3000, "--plan", expect=None, **shape).text
    return 3000 - int(re.search(r"(\d+) of its 3000 grants", refusal)[1])


def revoke(cluster, count):
    """Adds `count` revocations to the policy that was applied last."""
    revocations = "".join("revoke = %064x until=2090-01-01\n" % (number + 1) for number in range(count))
    policy = pathlib.Path(path("policy")).read_text()
    cluster.kho("policy", "apply", "-", stdin=f"[cluster]\n{revocations}{policy}".encode())


def try_grant(cluster, rights):
    return cluster.kho("grant", "add", "tax", "records", rights, "--purpose", "test", "--until", "1y", "--json",
                       expect=None)


@pytest.mark.slow
def test_plan_knows_the_room_and_a_full_map_can_revoke_and_rebalance(clusters):
    cluster = clusters.loopback()
    room = room_of(cluster)
    # The sizing guide's cluster has 21 more nodes, each of which takes less than two grants do.
    assert 1550 < room - 21 * 2 < 1600
    refused(apply(cluster, room + 1, "--plan", expect=None), "ETOOLARGE", "or 1 of its")
    apply(cluster, room)
    refused(try_grant(cluster, "read"), "ETOOLARGE", "kho grant rm")

    revoke(cluster, 255)
    cluster.kho("cert", "revoke", issue("service", "s0"))
    cluster.kho("node", "add", "d", clusters.member("d").start().address, "--weight", "10", within=300)
    assert len(cluster.kho("grant", "ls", "--json").json()["grants"]) == room
    refused(cluster.kho("cluster", "set-replicas", "4", "--plan", "--json", expect=None), "ETOOLARGE", "kho grant rm")


@pytest.mark.slow
def test_equal_cluster_recovers_a_policy_whose_revocations_have_used_the_reserve(clusters):
    source = clusters.of([clusters.member("a")], "people", partitions=16)
    restored, promoted = (clusters.of([clusters.member(name)], partitions=16) for name in "bc")
    source.kho("put", "people", "1", "An")
    # A restore creates this erasure's ledger after it has committed the policy.
    source.kho("erase", "people", "1", "--receipt", "receipts")
    room = room_of(source, collections=1)
    apply(source, room, collections=1)
    revoke(source, 550)
    refused(source.kho("collection", "create", "more", "--json", expect=None), "ETOOLARGE")

    source.kho("backup", "create", "backup", "--unencrypted")
    restored.kho("restore", "backup", "--yes")
    source.kho("cluster", "fence", "c0", "--yes")
    source.kho("mirror", "sync", "c0", "--to", promoted.cluster, "--to-certs", os.environ["KHO_CERTS"])
    promoted.kho("mirror", "promote", "c0", "--accept-grants", "--yes")
    for cluster in restored, promoted:
        policy = cluster.kho("policy", "export").text
        assert (policy.count(" purpose=work "), policy.count("\nrevoke = ")) == (room, 550)
        refused(try_grant(cluster, "read"), "ETOOLARGE")
        refused(apply(cluster, room + 5, collections=1, expect=None), "ETOOLARGE")
        cluster.kho("cert", "revoke", issue("service", "s0"))

    # More partitions leave less room, but the records can still be restored.
    cramped = clusters.of([clusters.member("d")], partitions=4096)
    refused(cramped.kho("restore", "backup", "--yes", "--json", expect=None), "ETOOLARGE", "--no-rules")
    cramped.kho("restore", "backup", "--no-rules", "--yes")
