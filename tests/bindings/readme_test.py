"""The Python example in the project's README works as it is shown."""

import os
import re

import pytest

from harness import ROOT, run


@pytest.mark.quick
@pytest.mark.unsanitized
def test_python_example_prints_the_value_that_it_has_stored(bindings, clusters):
    bindings.build("python")
    with open(f"{ROOT}/README.md", encoding="utf-8") as readme:
        block = re.search(r"^```python\n(.*?)^```$", readme.read(), re.M | re.S)
    assert block, "README.md has a Python example"
    cluster = clusters.local("notes", secure=False)  # The example names no certificates.
    example, count = re.subn(r'"[\w.-]+:\d+(,[\w.-]+:\d+)*"', f'"{cluster.seeds()}"', block[1])
    assert count == 1, "the example has one address"

    result = run(os.environ["KHO_BINDINGS_BUILD"] + "/python/venv/bin/python", "-c", example)
    assert result.text == "xin chào\n"
