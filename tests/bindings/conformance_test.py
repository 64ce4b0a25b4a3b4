"""The clients in all languages pass the conformance suite.

--drivers LIST selects the drivers. Each one resolves the writes of the next, so neighbours in the
default list are in different languages. A driver may be listed twice.
"""

import os

from conformance import C_DRIVER, Driver, run_suite
from harness import check, done, options, say

HERE = os.path.dirname(os.path.abspath(__file__))
DRIVERS = {
    "c": ("c", C_DRIVER),
    "python": ("bindings", f"{HERE}/python/run", "driver"),
    "go": ("bindings", f"{HERE}/go/run", "driver"),
    "asyncio": ("bindings", f"{HERE}/python/run", "driver", "--asyncio"),
    "java": ("bindings", f"{HERE}/java/run", "driver"),
}

names = options(drivers=",".join(DRIVERS)).drivers.split(",")
failures = run_suite([Driver(f"{name}{i}", *DRIVERS[name]) for i, name in enumerate(names)])
first_failures = {}  # The later failures of a driver in a case usually follow from its first.
for failure in failures:
    first_failures.setdefault((failure.driver, failure.case), failure)
for failure in first_failures.values():
    say(f"{failure.driver}: {failure.case}\n    {failure.step}\n    {failure.reason}")
check(not failures, "every response is as the suite expects; the differences are listed above")
done()
