"""The example registry keeps the promises of client/doc/recipes.md: in every interleaving on a model of kho
(python/registry_model.py), and on a secured cluster with the guide's commands and rights (python/registry_cases.py)."""

import os
import re
from pathlib import Path

import pytest

from guide import blocks
from harness import BIN, ROOT, path, run

pytestmark = pytest.mark.unsanitized

EXAMPLE, GUIDE = f"{ROOT}/client/examples/portal", Path(ROOT, "client/doc/recipes.md")
PROGRAMS = f"{ROOT}/tests/bindings/python"


@pytest.mark.parametrize("scenarios", ["small", "mutations", pytest.param("large", marks=pytest.mark.slow)])
def test_every_interleaving(python, scenarios):
    run(*python, f"{PROGRAMS}/registry_model.py", f"{EXAMPLE}/registry.py", scenarios, within=390)


@pytest.fixture(scope="module")
def environment(clusters):
    """Follows the guide. Each call has a service of its name, with the rights of its row in the guide's table."""
    cluster = clusters.local(None, service=False)
    variables = {"PATH": f"{BIN}:{os.environ['PATH']}", "PYTHONPATH": EXAMPLE, "KHO_CLUSTER": cluster.seeds(),
                 "KHO_CERTS": f"{cluster.ca}/admin/local", "SERVICES": f"{cluster.ca}/service", "GUIDE": str(GUIDE),
                 "SECRET": path("registry.secret")}
    run("bash", "-ec", blocks(GUIDE, "Set it up")[0], environment=variables)
    table = re.search(r"^\| Call .*?\n\n", GUIDE.read_text(encoding="utf-8"), re.M | re.S)[0].strip()
    (_, *collections), _, *rows = ([cell.strip(" `") for cell in row.split("|")[1:-1]] for row in table.splitlines())
    for call, *row in rows:
        cluster.issue("service", service := call.replace("_", "-"))
        for collection, rights in zip(collections, row):
            if rights:
                cluster.grant(service, collection, rights)
    return variables


@pytest.mark.parametrize("cases", ["Calls", "Kills", "Restores", pytest.param("ManyKills", marks=pytest.mark.slow),
                                   pytest.param("LongLife", marks=pytest.mark.slow)])
def test_on_a_cluster(python, environment, cases):
    run(*python, f"{PROGRAMS}/registry_cases.py", cases, environment=environment, within=390)
