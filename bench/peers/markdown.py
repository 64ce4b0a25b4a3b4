"""Writes the results as Markdown, for the terminal, README.md and bench/README.md."""

import textwrap

from results import NOISE_FACTOR, capitalise, factor, number
from systems import CASES, SATURATED

BEGIN = "<!-- bench/compare --update-docs writes the text from here to the next comment. -->\n"
END = "<!-- End of the results of bench/compare. -->\n"
BRIEF_CASES = ("put.1", "put.64", SATURATED, "get.64")
BRIEF_SYSTEMS = ("kho", "kho-secured", "kafka", "bookkeeper", "redis", "etcd")
CPU, DISK = ("CPU when saturated, µs per record", "cpu"), ("Disk, bytes per record", "disk")


def _wrap(text, indent=""):
    return textwrap.fill(text, 110, subsequent_indent=indent, break_on_hyphens=False) + "\n"


def _summary(results):
    return "".join(_wrap(f"- {one.title}: **{factor(one.ratio)}** {one.claim}. {one.evidence}", "  ")
                   for one in results.comparisons())


def _table(results, systems, cases, costs):
    """Returns a table with a line per system. It has a column with the rate of each case, and one
    for each (heading, row) in `costs`, which come from the saturated case."""
    columns = [(capitalise(CASES[case]), case, "rate") for case in cases]
    columns += [(heading, SATURATED, row) for heading, row in costs]
    columns = [column for column in columns if column[1] in results.cases]
    lines = [["System", "Durable on", *(heading for heading, _, _ in columns)],
             ["---", "---", *["---:"] * len(columns)]]
    for system in systems:
        lines.append([results.title(system), system.durable_on,
                      *(number(results.median(system.name, case, row)) for _, case, row in columns)])
    return "".join(f"| {' | '.join(line)} |\n" for line in lines)


def _caption(results):
    return _wrap(f"Rates are in records per second. {results.provenance()}")


def brief(results):
    systems = [system for system in results.systems if system.name in BRIEF_SYSTEMS]
    return "\n".join([_table(results, systems, BRIEF_CASES, [DISK]), _caption(results)])


def full(results):
    parts = [_summary(results), _table(results, results.systems, CASES, [CPU, DISK]), _caption(results)]
    reasons = [_wrap(f"- {reason}", "  ") + "".join(f"  - {win}\n" for win in wins)
               for reason, wins in results.wins().items()]
    if reasons:
        parts += [_wrap(f"A peer is better than kho by a factor of {NOISE_FACTOR} or more in these cases, which "
                        "are grouped by their reason:"), "".join(reasons)]
    return "\n".join(parts)


def replace_block(path, text):
    """Replaces the text between the two comments in a file."""
    before, _, rest = path.read_text(encoding="utf-8").partition(BEGIN)
    _, end, after = rest.partition(END)
    if not end:
        raise RuntimeError(f"{path} has no place for the results; add these lines:\n{BEGIN}{END}")
    path.write_text(f"{before}{BEGIN}\n{text}\n{END}{after}", encoding="utf-8")
