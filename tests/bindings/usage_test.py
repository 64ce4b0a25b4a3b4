"""A binding's example has at most 40 lines and can run twice, and the binding passes its own
tests. --language selects the binding."""

import glob
import os

from harness import Cluster, Program, check, done, options, run, say

HERE = os.path.dirname(os.path.abspath(__file__))
EXAMPLE_LINES_MAX = 40
EXAMPLES = {"python": "example*.py", "go": "example*/**/*.go", "java": "Example.java"}

language = options(language="python").language
script = f"{HERE}/{language}/run"
cluster = Cluster(collection=None)

examples = glob.glob(f"{HERE}/../../client/bindings/{language}/**/{EXAMPLES[language]}",
                     recursive=True)
check(examples, f"client/bindings/{language} has an example named {EXAMPLES[language]}")
for example in examples:
    with open(example, encoding="utf-8") as file:
        lines = len(file.readlines())
    check(lines <= EXAMPLE_LINES_MAX,
          f"{os.path.normpath(example)} has {lines} lines; the limit is {EXAMPLE_LINES_MAX}")
for _ in range(2):  # The second run finds that its collection exists.
    say(run(script, "example", cluster.seeds()).text)

pids = " ".join(str(cluster.pid(name)) for name in cluster.names)
tests = Program(script, "test", cluster.seeds(), environment={"KHO_NODE_PIDS": pids})
say(tests.wait(within=240).text)
done()
