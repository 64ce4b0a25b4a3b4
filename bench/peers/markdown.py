"""Writes the results as Markdown, for the terminal, README.md and bench/README.md."""

import json
import textwrap

from results import (COLD_MARK, NOISE_FACTOR, PUBLISHED, capitalise, enumeration, factor, gaps, is_cold, number, origin,
                     ranked_peers)
from saturation import LENGTH_FACTOR
from script import ROOT
from systems import CASES, KILLS, PROMOTION_NOTE

BEGIN = "<!-- bench/compare --update-docs writes the text from here to the next comment. -->\n"
END = "<!-- End of the results of bench/compare. -->\n"

# README.md shows these cases, and any other that kho loses.
SHOWN = ("put.relay", "get.relay", "put.workers", "get.workers", "put.single", "overwrite.skewed", "get", "put.alone", "append.packed")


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


def _rate(peer):
    return number(peer["rate"]) + COLD_MARK * is_cold(peer)


def _ratios(row, peer):
    return [ours / theirs for ours, theirs in zip(row["rounds"], peer["rounds"][peer["options"]])]


def _is_lost(row):
    return any(row["kho"] / peer["rate"] <= 1 / NOISE_FACTOR for peer in row["peers"].values())


def _verdict(row, best):
    ratio = row["kho"] / best["rate"]
    if _is_lost(row):
        return f"**{1 / ratio:.1f}× slower**"
    if is_cold(best):
        return "–"
    return f"{ratio:.1f}× faster" if min(_ratios(row, best)) >= NOISE_FACTOR else "about as fast"


def _peers(matched):
    return enumeration([f"{label} {version}" for label, version in matched["versions"].items()])


def _headline(matched):
    if "saturated" not in matched:
        return ""
    rates = matched["saturated"]
    return (f"Three secured nodes take **{number(rates['puts'])} puts or {number(rates['gets'])} cached gets per second**, "
            "in batches of 1,024 values of 300 bytes. ")


def brief(matched):
    """Returns the section Performance of README.md. All its figures are from `matched`, the content of matched.json."""
    lines = [["Load", "Best peer", "Result for kho"], ["---"] * 3]
    for name, row in matched["cases"].items():
        label, best = ranked_peers(row)[0]
        if name in SHOWN or _is_lost(row):
            lines.append([row["title"], label + COLD_MARK * is_cold(best), _verdict(row, best)])

    processor = matched["machine"].split(",")[0]
    measures = "measures that, and " if "saturated" in matched else ""
    return "\n".join([
        _wrap(f"{_headline(matched)}All processes shared {processor} and one disk. `bench/compare --matched` {measures}"
              f"compares these loads [on equal terms](bench/README.md#on-equal-terms) with {_peers(matched)}.{gaps(matched)}"),
        _grid(lines)])


def _saturated_details(matched):
    rates = matched["saturated"]
    text = (f"The saturated rounds are {LENGTH_FACTOR} times as long as the others. With 16 calls of 1,024, kho reached "
            f"{number(rates['puts'])} puts and {number(rates['gets'])} cached gets per second. With 32 random values of 1 MiB "
            f"in flight, it stored {number(rates['large_mb'])} MB/s.")
    if "disk_mb" in rates:
        shares = ", ".join(f"{share:.2f}" for share in rates["rounds"]["disk_share"])
        text += (f" Like those nodes, the disk alone wrote to new space, at {number(rates['disk_mb'])} MB/s. "
                 f"The rounds gave these ratios of the three copies to the disk: {shares}.")
    return _wrap(text)


def _matched_line(row):
    (label, best), *others = ranked_peers(row)
    return [row["title"], number(row["kho"]), _rate(best), f"{label}: {best['setup']}", str(len(best["probes"])),
            ", ".join(map(factor, _ratios(row, best))), ", ".join(f"{name}: {_rate(peer)}" for name, peer in others) or "–"]


def matched_table(matched):
    """Returns the details of matched.json, for the terminal and bench/README.md."""
    lines = [["In flight", "kho", "Best peer", "Its set-up", "Set-ups tried", "Ratio in each round", "Other peer"],
             ["---", "---:", "---:", "---", "---:", "---", "---"], *map(_matched_line, matched["cases"].values())]
    text = f"Rates are in records per second. kho is compared with {_peers(matched)}."
    if "minutes" in matched:
        text += (f" The run had `--minutes {matched['minutes']:g}`, which shortens the search for set-ups and the warm-up of the JVMs, "
                 "and gives the gets beyond the cache only one round.")

    parts = [_grid(lines), _wrap(text)] if matched["cases"] else []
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
