"""The Python example in the project's README works as it is shown."""

import os
import re

from harness import Cluster, check, done, run

HERE = os.path.dirname(os.path.abspath(__file__))

with open(f"{HERE}/../../README.md", encoding="utf-8") as readme:
    block = re.search(r"^```python\n(.*?)^```$", readme.read(), re.M | re.S)
check(block, "README.md has a Python example")
cluster = Cluster(collection="notes")
example, count = re.subn(r'"[\w.-]+:\d+(,[\w.-]+:\d+)*"', f'"{cluster.seeds()}"', block[1])
check(count == 1, "the example has one address")

result = run(os.environ["KHO_BINDINGS_BUILD"] + "/python/venv/bin/python", "-c", example)
check(result.text == "xin chào\n", f"the example prints the value that it has stored: {result}")
done()
