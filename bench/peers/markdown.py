"""Writes the results as Markdown, for the terminal, README.md and bench/README.md."""

import textwrap

from results import NOISE_FACTOR, capitalise, number
from systems import CASES, KILLS, PROMOTION_NOTE

BEGIN = "<!-- bench/compare --update-docs writes the text from here to the next comment. -->\n"
END = "<!-- End of the results of bench/compare. -->\n"


def _wrap(text, indent=""):
    return textwrap.fill(" ".join(text.split()), 110, subsequent_indent=indent, break_on_hyphens=False) + "\n"


def _cell(results, system, case):
    if case not in KILLS:
        return number(results.median(system.name, case, "rate"))
    pause_us = results.median(system.name, case, "max")
    return "–" if pause_us is None else f"{number(pause_us / 1000)} ms" + "\\*" * system.label_in(case).endswith("*")


def _table(results):
    cases = results.cases
    lines = [["System", "Durable on", *(capitalise(CASES[case]) for case in cases)], ["---", "---", *["---:"] * len(cases)]]
    lines += [[results.title(system), system.durable_on,
               *(_cell(results, system, case) + results.cold_mark(system.name, case) for case in cases)]
              for system in results.systems]
    return "".join(f"| {' | '.join(line)} |\n" for line in lines)


def brief(results):
    """Returns the text for README.md."""
    return "\n".join([
        "![Bar charts of puts, conditional puts, gets and the pause after a crash, for kho and other stores]"
        "(bench/report/summary.svg)\n",
        _wrap("Every system keeps three copies of 300-byte records, and syncs before it acknowledges. Only "
              f"\"kho, production\" has TLS, audit and encryption. {results.rankings()}"),
        _wrap(f"\\{PROMOTION_NOTE}")])


def table(results):
    """Returns the text for bench/README.md."""
    return "\n".join([
        _table(results),
        _wrap(f"Rates are in records per second, and times are the longest pause of writes. {results.provenance()}"),
        _wrap(f"\\{PROMOTION_NOTE}")])


def full(results):
    """Returns the text for the terminal."""
    parts = [table(results)]
    reasons = [_wrap(f"- {reason}", "  ") + "".join(f"  - {win}\n" for win in wins)
               for reason, wins in results.wins().items()]
    if reasons:
        parts += [_wrap(f"A peer is better than the worse of kho's two configurations by a factor of {NOISE_FACTOR} or "
                        "more in these cases:"), "".join(reasons)]
    return "\n".join(parts)


def replace_block(path, text):
    """Replaces the text between the two comments in a file."""
    before, _, rest = path.read_text(encoding="utf-8").partition(BEGIN)
    _, end, after = rest.partition(END)
    if not end:
        raise RuntimeError(f"{path} has no place for the results; add these lines:\n{BEGIN}{END}")
    path.write_text(f"{before}{BEGIN}\n{text}\n{END}{after}", encoding="utf-8")
