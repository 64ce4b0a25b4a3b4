"""The clients in all languages pass the conformance suite.

--set drivers=LIST selects the drivers. Each one resolves the writes of the next, so neighbours in the
default list are in different languages. A driver may be listed twice.
"""

import pytest

from conformance import C_DRIVER, Driver, run_suite

# The language of each driver except C's, and its arguments.
BINDINGS = {"python": ["python"], "go": ["go"], "asyncio": ["python", "--asyncio"], "java": ["java"]}


def assert_conformance(clusters, drivers):
    first_failures = {}  # The later failures of a driver in a case usually follow from its first.
    for failure in run_suite(clusters, drivers):
        first_failures.setdefault((failure.driver, failure.case), failure)
    assert not first_failures, "\n".join(
        f"{failure.driver}: {failure.case}\n    {failure.step}\n    {failure.reason}"
        for failure in first_failures.values())


@pytest.mark.slow
def test_c_client_conforms(clusters, client_mode):
    """This test needs no other runtime, so it also runs under sanitizers."""
    assert_conformance(clusters, [Driver(name, "c", C_DRIVER) for name in ("c0", "c1")])


@pytest.mark.quick
@pytest.mark.unsanitized
@pytest.mark.timeout(1200)  # It may have to build all languages.
@pytest.mark.lengthy
def test_clients_conform_together(clusters, bindings, settings, client_mode):
    """If a language is missing, the others must still pass before the test counts as skipped."""
    drivers, missing = [], set()
    for i, name in enumerate(settings(drivers=",".join(["c", *BINDINGS])).drivers.split(",")):
        if name == "c":
            drivers.append(Driver(f"c{i}", "c", C_DRIVER))
            continue
        language, *args = BINDINGS[name]
        if reason := bindings.missing(language):
            missing.add(reason)
        else:
            drivers.append(Driver(f"{name}{i}", "bindings", bindings.build(language), "driver", *args))
    assert_conformance(clusters, drivers)
    if missing:
        pytest.skip(f"only {[driver.name for driver in drivers]} ran: " + "; ".join(sorted(missing)))
