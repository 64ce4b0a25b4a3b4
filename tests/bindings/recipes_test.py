"""The code of client/doc/recipes.md keeps its promises if a caller crashes at any step, or another
caller or an erasure runs between any two steps (python/recipes.py)."""

import os

import pytest

from harness import ROOT, run


@pytest.mark.unsanitized
def test_recipes_survive_crashes_and_concurrent_callers(bindings, clusters):
    bindings.build("python")
    cluster = clusters.local("citizens")
    for name in "emails", "phones", "history":
        cluster.kho("collection", "create", name, "--separator", "/")
    for name in "citizens", "emails", "phones", "history":
        cluster.grant(cluster.SERVICE, name, "list,write,erase")
    run(os.environ["KHO_BINDINGS_BUILD"] + "/python/venv/bin/python", "-IB",
        f"{ROOT}/tests/bindings/python/recipes.py", f"{ROOT}/client/doc/recipes.md",
        environment={"KHO_CLUSTER": cluster.seeds(), **cluster.as_service()}, within=300)
