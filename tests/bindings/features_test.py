"""The drivers of `bench/bindings --features` handle every record of every feature."""

import sys
from pathlib import Path

import pytest

from harness import BIN, ROOT, path

sys.path.insert(0, f"{ROOT}/bench")
import interfaces

pytestmark = [pytest.mark.unsanitized, pytest.mark.timeout(1200)]  # A test may have to build its language.

# In this order, two collections have exactly the records that each feature expects.
RECORDS = ("put-batch put get stat update get-batch stat-batch list group scan feed erase delete delete-batch append "
           "append-batch").split()
OBJECTS = "object-write object-read object-put object-get object-stat object-list object-delete".split()


@pytest.fixture(scope="module")
def cluster(clusters):
    return clusters.local(None)


@pytest.mark.parametrize("driver", ["c", "python", "asyncio", "go", "java"])
def test_driver_has_every_feature(cluster, bindings, driver):
    assert sorted(RECORDS + OBJECTS) == sorted(interfaces.FEATURES)
    language = "python" if driver == "asyncio" else driver
    command = [f"{BIN}/features_load"] if driver == "c" else [bindings.build(language), "features"]
    command += [path("values"), *["--asyncio"] * (driver == "asyncio")]
    Path(path("values")).write_bytes(bytes(2 << 20))

    variables = {"KHO_CLUSTER": cluster.seeds(), "KHO_CERTS": cluster.service}
    with interfaces.start_driver(driver, command, variables) as program:
        for name, features, options in (f"{driver}.records", RECORDS, []), (f"{driver}.objects", OBJECTS, ["--objects"]):
            cluster.kho("collection", "create", name, "--separator", "/", *options)
            cluster.grant(cluster.SERVICE, name, "list,write,erase")
            for feature in features:
                assert program.measure(interfaces.Task(feature, name, count=3, size=300)) > 0
