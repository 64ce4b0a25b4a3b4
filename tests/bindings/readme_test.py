"""The examples in the project's README work as they are shown."""

import os
import re
import shutil

import pytest

from guide import check_readme_output, readme_script
from harness import BIN, KHO, ROOT, add_cleanup, path, run


@pytest.mark.quick
@pytest.mark.unsanitized
@pytest.mark.timeout(1200)  # It may have to build the binding.
def test_python_example_prints_the_value_that_it_has_stored(bindings, clusters):
    bindings.build("python")
    with open(f"{ROOT}/README.md", encoding="utf-8") as file:
        block = re.search(r"^```python\n(.*?)^```$", file.read(), re.M | re.S)
    assert block, "README.md has a Python example"
    cluster = clusters.local("notes", secure=False)  # The example names no certificates.
    example, count = re.subn(r'"[\w.-]+:\d+(,[\w.-]+:\d+)*"', f'"{cluster.seeds()}"', block[1])
    assert count == 1, "the example has one address"

    result = run(os.environ["KHO_BINDINGS_BUILD"] + "/python/venv/bin/python", "-c", example)
    assert result.text == "xin chào\n"


@pytest.mark.unsanitized
def test_every_snippet_works_in_its_order(has_own_network, bindings):
    bindings.script("python")
    if not has_own_network or not shutil.which("aws"):
        pytest.skip("the snippets need awscli, and a network namespace for their fixed port")
    script = readme_script(path("tree"), BIN, BIN + "/../lib")
    add_cleanup(lambda: run(KHO, "local", "down", "--dir", path("tree/kho-local"), expect=None))
    check_readme_output(run("bash", "-c", script).text)
    assert not os.path.exists(path("tree/kho-local"))


def test_the_lines_of_the_quickstart_come_from_its_script():
    """Only the numbers may differ, because they depend on the machine."""
    with open(f"{ROOT}/README.md", encoding="utf-8") as readme, open(f"{ROOT}/bench/quickstart", encoding="utf-8") as script:
        shown, source = re.search(r"^```text\n(.*?)^```$", readme.read(), re.M | re.S)[1], script.read()
    for line in shown.splitlines():
        for part in re.split(r" provides [\d,]+", line):
            assert part in source, line
