"""Builds the clusters of all system tests, and so decides their configuration.

Tests get the factory from the fixture `clusters`. A test names only the settings that it depends on.
"""

from harness import Cluster
from members import Member, Members, free_ports


class Clusters:
    """Each cluster belongs to the sandbox of the test or fixture that asks for it."""

    def local(self, collection="records", directory="cluster", shards=1, secure=False, encrypt=False):
        """Starts three nodes with `kho local up`, and creates the collection unless it is None."""
        return Cluster(collection, directory, shards, secure, encrypt)

    def member(self, name, address=None, **options):
        """Returns an initialised node that has not started, by default on a free loopback port."""
        return Member(name, address or "127.0.0.1:%d" % free_ports(1)[0], **options)

    def of(self, members, collection="records", **options):
        """Starts nodes from member(), and forms a cluster with one collection."""
        return Members(members, collection, **options)

    def loopback(self, names="abc", mode=None, **options):
        """Forms a cluster of equal nodes on loopback. The options are those of member()."""
        return self.of([self.member(name, "127.0.0.1:%d" % port, **options)
                        for name, port in zip(names, free_ports(len(names)))], mode=mode)
