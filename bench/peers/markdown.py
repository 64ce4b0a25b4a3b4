"""Writes the results as Markdown, for the terminal, README.md and bench/README.md."""

import json
import textwrap

from results import (COLD_MARK, NOISE_FACTOR, PUBLISHED, capitalise, enumeration, factor, gaps, is_cold, number, origin,
                     peer_name)
from saturation import LENGTH_FACTOR
from script import ROOT
from systems import CASES, KILLS, PROMOTION_NOTE

BEGIN = "<!-- bench/compare --update-docs writes the text from here to the next comment. -->\n"
END = "<!-- End of the results of bench/compare. -->\n"

# README.md shows these cases, and any other that kho loses, except the one in which only the peer packs its events.
SHOWN = ("put.relay", "get.relay", "put.single", "get", "append.packed")
UNEQUAL = "append"


def _wrap(text, indent=""):
    return textwrap.fill(" ".join(text.split()), 120, subsequent_indent=indent, break_on_hyphens=False) + "\n"


def _grid(lines):
    return "".join(f"| {' | '.join(line)} |\n" for line in lines)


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
    return _grid(lines)


def _rates(row):
    return number(row["kho"]), number(row["peer"]) + COLD_MARK * is_cold(row)


def _is_lost(row):
    return row["kho"] / row["peer"] <= 1 / NOISE_FACTOR


def _verdict(row):
    ratio = row["kho"] / row["peer"]
    if _is_lost(row):
        return f"**{1 / ratio:.1f}× slower**"
    if is_cold(row):
        return "–"
    return f"{ratio:.1f}× faster" if min(row["ratios"]) >= NOISE_FACTOR else "about as fast"


def _headline(matched):
    if "saturated" not in matched:
        return ""
    rates = matched["saturated"]
    return (f"Three secured nodes take **{number(rates['puts'])} puts or {number(rates['gets'])} cached gets per second**, "
            "in batches of 1,024 values of 300 bytes. ")


def brief(matched):
    """Returns the section Performance of README.md. All its figures are from `matched`, the content of matched.json."""
    lines = [["Load", "Peer", "Result for kho"], ["---"] * 3]
    lines += [[row["title"], peer_name(row) + COLD_MARK * is_cold(row), _verdict(row)]
              for name, row in matched["cases"].items() if name in SHOWN or (_is_lost(row) and name != UNEQUAL)]
    processor = matched["machine"].split(",")[0]
    return "\n".join([
        _wrap(f"{_headline(matched)}All processes shared {processor} and one disk. `bench/compare --matched` measures that, and "
              f"these loads [on equal terms](bench/README.md#on-equal-terms).{gaps(matched)}"),
        _grid(lines)])


def _saturated_details(matched):
    rates = matched["saturated"]
    shares = ", ".join(f"{share:.2f}" for share in rates["rounds"]["disk_share"])
    return _wrap(f"The saturated rounds are {LENGTH_FACTOR} times as long as the others. With 16 calls of 1,024, kho reached "
                 f"{number(rates['puts'])} puts and {number(rates['gets'])} cached gets per second. With 32 random values of 1 MiB "
                 f"in flight, it stored {number(rates['large_mb'])} MB/s. The disk alone wrote {number(rates['disk_mb'])} MB/s. "
                 f"The rounds gave these ratios of the three copies to the disk: {shares}.")


def matched_table(matched):
    """Returns the details of matched.json, for the terminal and bench/README.md."""
    lines = [["In flight", "kho", "Peer", "The peer's set-up", "Set-ups tried", "Ratio in each round"],
             ["---", "---:", "---:", "---", "---:", "---"]]
    lines += [[row["title"], *_rates(row), f"{peer_name(row)}: {row['setup']}", str(len(row["probes"])),
               ", ".join(map(factor, row["ratios"]))] for row in matched["cases"].values()]
    peers = enumeration([f"{label} (version {version})" for label, version in matched["versions"].items()])
    parts = [_grid(lines), _wrap(f"Rates are in records per second. kho is compared with {peers}.")] if matched["cases"] else []
    if "saturated" in matched:
        parts.append(_saturated_details(matched))
    return "\n".join([*parts, _wrap(origin(matched))])


def full(results):
    """Returns the text for the terminal."""
    parts = [_table(results),
             _wrap(f"Rates are in records per second, and times are the longest pause of writes. {results.provenance()}"),
             _wrap(f"\\{PROMOTION_NOTE}")]
    reasons = [_wrap(f"- {reason}", "  ") + "".join(f"  - {win}\n" for win in wins)
               for reason, wins in results.wins().items()]
    if reasons:
        parts += [_wrap(f"A peer is better than the worse of kho's two configurations by a factor of {NOISE_FACTOR} or "
                        "more in these cases:"), "".join(reasons)]
    return "\n".join(parts)


def _replace_block(path, text):
    """Replaces the text between the two comments in a file."""
    before, _, rest = path.read_text(encoding="utf-8").partition(BEGIN)
    _, end, after = rest.partition(END)
    if not end:
        raise RuntimeError(f"{path} has no place for the results; add these lines:\n{BEGIN}{END}")
    path.write_text(f"{before}{BEGIN}{text}{END}{after}", encoding="utf-8")


def update_guides():
    """Writes the published figures into README.md and bench/README.md."""
    matched = json.loads((PUBLISHED / "matched.json").read_bytes())
    _replace_block(ROOT / "README.md", brief(matched))
    _replace_block(ROOT / "bench" / "README.md", matched_table(matched))
