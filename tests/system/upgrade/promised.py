"""Decides which names of the last release a program may rely on, and which of them the changelog has withdrawn.

A name is a pair from names.py or tour.py. The reference describes every public name of the library and the bindings, so
all of those are promised. Any other name is promised if the release's guides show it as code.
"""

import re
from pathlib import Path

import pytest

from harness import ROOT, run
from released import LAST_COMMIT, LAST_RELEASE

GUIDES = "README.md", "SECURITY.md", "node/doc/*.md", "client/doc/*.md", "client/bindings/*.md"
SHIPPED = "*.scd", "*/dist/*.conf", "*/prometheus-alerts.yml", "*/grafana-dashboard.json", "include/kho"
IN_REFERENCE = "c", "python", "go", "java"
WIRE_TOPIC = "the positions of the statistics on the wire"  # The release's tools rely on those.


def code_in(markdown):
    """Returns the code blocks and code spans of a text."""
    return "\n".join(" ".join(code.split()) for code in re.findall(r"(?ms)^ *```.*?```|^    [^\n]*|`[^`]+`", markdown))


def released_text(paths):
    git = "git", "--git-dir", f"{ROOT}/.git", "--work-tree", ROOT, "-C", ROOT
    if run(*git, "cat-file", "-e", LAST_COMMIT, expect=None).code != 0:
        pytest.skip(f"this tree's git history lacks the guides of {LAST_RELEASE}; use a full clone")
    return run(*git, "grep", "-h", "", LAST_COMMIT, "--", *paths).text


def guides():
    """Returns the code in the last release's guides, and the whole of its man pages, headers and other shipped files."""
    return code_in(released_text(GUIDES)) + released_text(SHIPPED)


def upgrade_steps(changelog=None):
    """Returns the code in the steps that the changelog lists for an upgrade from the last release."""
    changelog = changelog or Path(ROOT, "CHANGELOG.md").read_text()
    return code_in(changelog.partition(f"\n## {LAST_RELEASE} ")[0].partition("**Before you upgrade")[2])


def identifiers(kind, name):
    """Returns the identifiers that lead to a name, from the outermost one. Types and positions are left out."""
    if name == "exists":
        return ()
    if kind == "go":  # "func (*Client) Get(string) (error)" or "field Item.Key []byte"
        name = re.match(r"\w+ ((?:\(.*?\) )?[\w.]+)", name)[1]
    elif kind == "java":  # "kho.Result put(String)" or "static int VALUE_MAX"
        name = re.search(r"(\w+)(?:\(|$)", name)[1]
    elif name.startswith("exit code "):
        return name,
    else:  # "--lanes VALUE", ".nodes[].zone: string", "kho_up{zone}", "Client.get(key) at 2" or "12 memory_max"
        name = re.match(r"(?:\d+ )?([^ :@]+)", name)[1]
    return tuple(re.findall(r"[\w-]+", name))


def subject(topic):
    """Returns the words by which a text names a command, an event or a class."""
    return re.sub(r"^.*, event |^kho\.(\w+\$)?|^kho(-\w+)? ", "", topic)


def mentions(text, words):
    return bool(re.search(rf"(?<![\w-]){re.escape(words)}(?![\w-])", text))


def is_promised(kind, topic, name, text):
    """`text` is the code in the guides."""
    if kind in IN_REFERENCE or topic == WIRE_TOPIC:
        return True
    if re.fullmatch(r"kho [a-z -]+|.*, event \w+", topic) and not mentions(text, subject(topic)):
        return False
    return name.startswith(("exists", "exit code ")) or mentions(text, identifiers(kind, name)[-1])


def is_withdrawn(kind, topic, name, present, steps):
    """A step must name it, or something that contained it and is gone too, such as its command."""
    remaining = [identifiers(kind, other) for other_topic, other in present if other_topic == topic]
    if not remaining and mentions(steps, subject(topic)):
        return True

    path = identifiers(kind, name)
    gone = [word for depth, word in enumerate(path[:-1], 1) if all(other[:depth] != path[:depth] for other in remaining)]
    return any(mentions(steps, word) for word in (*gone, *path[-1:]))
