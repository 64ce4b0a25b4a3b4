"""Reads the findings of `kho status`, and follows its advice as an admin would."""

import re
import shlex

from harness import KHO, run

PATIENT = ("status", "--deadline", "20s")


def snapshot(cluster, *args):
    return cluster.kho(*PATIENT, "--json", *args, expect=None).json()


def findings(report, kind="problems"):
    """Returns the code of each finding, with the key of its protection if it has one."""
    return [" ".join(filter(None, (one["code"], one["key"]))) for one in report[kind]]


def follow_status(cluster, advice, *extra, **placeholders):
    """Checks that the next step is `advice`, and runs the command that the text prints for it, without
    naming the cluster again."""
    step = snapshot(cluster)["next"]
    assert step["advice"] == advice, "the next step is %s: %s" % (advice, step)
    text = cluster.kho(*PATIENT, expect=None).text
    words = shlex.split(re.search(r"^      (kho .*)$", text, re.M)[1], comments=True)
    assert words == shlex.split(step["command"]), "the text and the JSON agree: " + text
    return run(*getattr(cluster, "prefix", ()), KHO, *(placeholders.get(word, word) for word in words[1:]), *extra,
               environment=cluster.environment_for(words[1:]), within=120)
