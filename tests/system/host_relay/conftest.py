"""The fixtures of the host relay's tests, whose workers are clients of the Python binding."""

import os
import shutil
import zlib
from pathlib import Path
from unittest import mock

import pytest

import raw_objects
from harness import BIN, add_cleanup, path


@pytest.fixture(scope="module")
def cluster(clusters):
    return clusters.local()


@pytest.fixture
def connect(cluster, host_relays):
    """Opens a worker. The environment lets other Python processes do so too."""
    kho = raw_objects.binding()
    os.environ.update(KHO_LIBRARY=f"{BIN}/../lib/libkho.so.1", KHO_CLUSTER=cluster.seeds(), **cluster.as_service(),
                      PYTHONPATH=os.path.dirname(kho.__path__[0]), PYTHONDONTWRITEBYTECODE="1")

    def open_worker(**options):
        client = kho.connect(**{"deadline_ms": 60000} | options)
        add_cleanup(client.close, before_processes=True)
        return client
    return open_worker


@pytest.fixture
def collection(cluster, request):
    """A new collection that the service may use."""
    name = "c%x" % zlib.crc32(request.node.name.encode())
    with mock.patch.dict(os.environ, KHO_CERTS=cluster.admin):
        cluster.kho("collection", "create", name)
        cluster.admit(name)
    return name


@pytest.fixture
def certs(cluster):
    """A copy of the service's certificate directory."""
    return Path(shutil.copytree(cluster.service, path("certs")))
