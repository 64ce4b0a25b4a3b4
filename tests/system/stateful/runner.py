"""Runs a command as the fallible admin does, and checks its slip and its plan."""

import shlex

from admin import DOES_THE_SAME, MUST_FAIL
from comparison import point_files, same
from harness import check
from state import PARTIAL

PLANNED = "restore", "undo", "import", "collection drop", "mirror promote", "expire", "sweep"  # these have --plan


def planned_facts(command, result):
    """Returns what both a plan and the real run must report."""
    if command.verb == "import":
        return [result.json().get(member) for member in ("records", "repeated", "failed", "header")]
    if command.verb == "restore" and not command.has("--at"):  # A restore by time may take another point.
        return ([(item["collection"], item["action"], item["point"], item["replaced"]) for item in result.json()["collections"]],
                result.json()["keys"])
    return None


def snapshot(sites):
    return {"points": point_files()} | {(site.seeds, what): state for site in sites for what, state in site.snapshot().items()}


class Runner:
    def __init__(self, admin):
        self.admin = admin
        self.output = ""  # the commands so far, for the report of a failure

    def execute(self, command, site, party):
        """Runs a command once."""
        words = self.admin.words(command)
        result = site.kho(*words, party=party, expect=None, within=120, stdin=command.stdin,
                          environment=self.admin.environment())
        self.output += "$ kho %s\n%s(exit code %d)\n" % (shlex.join(words), result.text[-1500:], result.code)
        return result

    def run(self, command, site, party, watched):
        """Runs a command perhaps with a slip, then as a plan, and then in earnest. Returns the result that counts.
        The clusters in `watched` must not change before that."""
        slip, has_plan = self.admin.slip(command), self.admin.seed is not None and command.verb in PLANNED
        before = snapshot(watched) if slip or has_plan else None

        if slip:
            wrong, effect = slip
            result = self.execute(wrong, wrong.site or site, wrong.party or party)
            if result.code in command.successes and effect == DOES_THE_SAME:
                return result
            check(result.code not in (0, PARTIAL) or effect != MUST_FAIL, "the slip is refused, but it exits with %d" % result.code)

        plan = self.execute(command.plus("--plan"), site, party) if has_plan else None
        if before:
            after = snapshot(watched)
            same("what a slip or a plan has changed", [key for key in before | after if before.get(key) != after.get(key)], [])

        # A plan cannot foresee that the work will be incomplete, but it must foresee a refusal.
        result = self.execute(command, site, party)
        if plan and {plan.code, result.code} <= set(command.successes):
            same("the facts in the plan", planned_facts(command, plan), planned_facts(command, result))
        elif plan:
            check(plan.code == result.code, "the plan exits with %d, but the command with %d" % (plan.code, result.code))
        return result
