"""Turns the section "Try it" of the project's README into one shell script."""

import os
import pathlib
import re

from guide import blocks
from harness import ROOT, check


def prepare(directory, programs, libraries, container=False):
    """Makes `directory` look like a source tree after its build, saves the README's programs there, and returns
    the script. It has all commands in their order, except for the lines that build kho and its image."""
    tree = pathlib.Path(directory)
    (tree / "build").mkdir(parents=True)
    (tree / "build/bin").symlink_to(programs)
    (tree / "build/lib").symlink_to(libraries)
    for name in "LICENSE", "client", "include":
        (tree / name).symlink_to(os.path.join(ROOT, name))
    readme = pathlib.Path(ROOT, "README.md")
    for language, source in re.findall(r"^```(\w+)\n(.*?)^```$", readme.read_text(encoding="utf-8"), re.M | re.S):
        (tree / {"c": "hello.c", "python": "hello.py"}[language]).write_text(source, encoding="utf-8")

    build, image, *use = (re.split(r"(?<!&&)\n", block.strip()) for block in blocks(readme, "Try it"))
    check("cmake --build" in build[0] and image[0] == "node/dist/build-packages", "the omitted lines only build")
    commands = build[1:] + (image[1:] if container else []) + sum(use, [])
    # The system's Python has the modules that apt installs. "set -e" would ignore a failure before "&&".
    return f"cd '{tree}'; export PATH=/usr/bin:$PATH PYTHONDONTWRITEBYTECODE=1\n" + "".join(
        "{ %s\n} </dev/null || exit\n" % command for command in commands)


def check_output(text):
    check(text.count("xin chào") == 3, "the command line, Python and C each print the record: " + text)
    size = os.path.getsize(os.path.join(ROOT, "LICENSE"))
    check(f" {size} LICENSE\n" in text, "the bucket lists the file: " + text)
