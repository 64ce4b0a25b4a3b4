"""A worker lists the ranges of a group through the host relay."""

import os

import pytest

from relay_workers import has_fallen_back, relay_of

pytestmark = [pytest.mark.unsanitized, pytest.mark.usefixtures("no_stalls")]


def test_ranges(cluster, connect):
    with pytest.MonkeyPatch.context() as patch:
        patch.setitem(os.environ, "KHO_CERTS", cluster.admin)
        cluster.kho("collection", "create", "ranges", "--separator", "/")
        cluster.admit("ranges")
    client = connect()
    keys = [b"g/%03d" % number for number in range(60)]
    for key in [*keys, b"h/000"]:
        client.put("ranges", key, "v")

    def listed(**options):
        return [record.key for page in client.list("ranges", group="g", page_size=7, **options) for record in page]

    assert listed() == keys
    assert listed(start=keys[10], end=keys[40]) == keys[10:40]
    assert listed(start=keys[10], after=keys[40], reverse=True) == keys[39:9:-1]
    client.put("ranges", "g/010a", "v")
    assert listed(start=keys[10], limit=3) == [keys[10], b"g/010a", keys[11]]
    assert relay_of(client) and not has_fallen_back(client)
