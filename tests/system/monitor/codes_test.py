"""The table of health codes is complete, and the guide's reference is derived from it.

After a change of the table, run this file with `--set update=1`, which rewrites the reference.
"""

import re
from pathlib import Path

import health_codes
from harness import ROOT

GUIDE = Path(ROOT, "node/doc/health-codes.md")
SEVERITIES = {"rising": "warning or lapse", "failover": "lapse"}


def placeholders(text):
    return set(re.findall(r"{\w+}", text)) - {"{options}"}


def for_guide(template):
    template = re.sub(r"{(options|dir)}", "", template).replace("{moved}", "NODE HOST:PORT")
    return re.sub(r"{(\w+)}", lambda match: match[1].upper(), template)


def reference(table):
    def remedy(code):
        text, command = table["remedies"][code]["text"][0], table["remedies"][code]["command"]
        text = re.sub(r"'(kho[ -](?!repair exits)[^']*)'", r"`\1`", text)
        return for_guide(text + (" `%s`" % command if command else ""))

    lines, choices = ["## Codes", "", "| Code | Severity | Meaning | Remedy |", "| --- | --- | --- | --- |"], set()
    for code, row in sorted(table["findings"].items()):
        severity, remedies = SEVERITIES.get(row["severity"], row["severity"]), row["remedies"]
        if len(remedies) > 1:
            choices.update(remedies)
            advice = "[One of](#remedies) %s." % ", ".join("`%s`" % one for one in remedies)
        else:
            advice = "".join(map(remedy, remedies))
        lines.append("| `%s` | %s | %s | %s |" % (code, severity, row["meaning"], advice))
    lines += ["", "## Remedies", "", "| Advice | What to do |", "| --- | --- |"]
    return "\n".join(lines + ["| `%s` | %s |" % (code, remedy(code)) for code in sorted(choices)]) + "\n"


def test_the_guide_is_derived_from_the_table(settings):
    expected = GUIDE.read_text("utf-8").split("## Codes")[0] + reference(health_codes.table())
    if settings(update=0).update:
        GUIDE.write_text(expected, "utf-8")
    assert GUIDE.read_text("utf-8") == expected, "the reference is current; --set update=1 rewrites it"


def test_every_row_has_its_texts_in_both_languages():
    table = health_codes.table()
    for name, rows in table.items():
        source = Path(ROOT, "client/tools/ops/health/codes", name + ".def").read_text("utf-8")
        assert set(rows) == set(re.findall(r"^[A-Z]+\((\w+),", source, re.M)), "no row is incomplete or unused"
        for code, row in rows.items():
            english, vietnamese = row.get("summary") or row["text"]
            assert english != vietnamese and placeholders(english) == placeholders(vietnamese), code
    for code, row in table["findings"].items():
        assert row["label"] or row["severity"] != "condition", code
        assert row["remedies"] or row["severity"] == "warning", code


def test_exactly_the_commands_that_connect_as_the_reader_get_its_options():
    for code, remedy in health_codes.table()["remedies"].items():
        for command in re.findall(r"[Rr]un '([^']*)'", remedy["text"][0]) + [remedy["command"] or ""]:
            connects = re.match(r"kho (?!audit |backup status|backup release|cert issue|cert show|cluster init|local )", command)
            assert command.endswith("{options}") == bool(connects), code
