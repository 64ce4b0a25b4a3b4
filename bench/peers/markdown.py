"""Writes the results as Markdown, for the terminal, README.md and bench/README.md."""

import json
import textwrap

from cluster import COPIES
from results import (COLD_MARK, NOISE_FACTOR, PUBLISHED, Results, capitalise, enumeration, factor, gaps, is_cold, number,
                     origin, peer_name, rounds_of)
from saturation import LENGTH_FACTOR
from script import ROOT
from systems import CASES, KILLS, PROMOTION_NOTE

BEGIN = "<!-- bench/compare --update-docs writes the text from here to the next comment. -->\n"
END = "<!-- End of the results of bench/compare. -->\n"

# README.md shows these cases, and any other that kho loses, except the one in which only the peer packs its events.
SHOWN = ("put.workers", "get.workers", "put.single", "put", "get", "get.uncached", "get.skewed", "append.single", "append.packed")
UNEQUAL = "append"

# README.md gives these likely reasons if kho loses the case.
LOSS_REASONS = {
    "put.workers": "kho needs two round trips",
    "get.workers": "kho asks two nodes, and audits",
    "get": "kho asks two nodes, and audits",
    "append.packed": "kho also hashes and encrypts",
}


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


def _verdict(name, row):
    ratio = row["kho"] / row["peer"]
    if _is_lost(row):
        reason = f": {LOSS_REASONS[name]}" if name in LOSS_REASONS else ""
        return f"**{1 / ratio:.1f}× slower**{reason}"
    if is_cold(row):
        return "–"
    return f"{ratio:.1f}× faster" if min(row["ratios"]) >= NOISE_FACTOR else "about as fast"


def _processor(matched):
    return matched["machine"].split(",")[0]


def headline(matched):
    """Returns the saturated rates, for the first screen of README.md."""
    if "saturated" not in matched:
        return ""
    rates = matched["saturated"]
    share = COPIES * rates["large_mb"] / rates["disk_mb"]
    return _wrap(f"Three nodes with TLS, audit and encryption take **{number(rates['puts'])} puts or {number(rates['gets'])} cached "
                 f"gets per second**, in batches of 1,024 values of 300 bytes. They and the client share {_processor(matched)}, "
                 f"and one disk. Values of 1 MiB reach {number(rates['large_mb'])} MB/s, so their three copies take "
                 f"**{share:.1f} of what that disk can write**. Single calls are [far slower](#performance).")


def brief(results, matched):
    """Returns the section Performance of README.md. All its figures are from `matched`, the content of matched.json."""
    lines = [["Records per second", "kho", "Peer", "The peer's set-up", "Result for kho"],
             ["---", "---:", "---:", "---", "---"]]
    lines += [[row["title"], *_rates(row), f"{peer_name(row)}: {row['setup']}", _verdict(name, row)]
              for name, row in matched["cases"].items() if name in SHOWN or (_is_lost(row) and name != UNEQUAL)]
    return "\n".join([
        _wrap("`bench/compare --matched` gives kho and a peer the same calls in flight, with the same 300-byte records. Both keep "
              "three copies, sync before they acknowledge, and use TLS. Only kho also audits, and encrypts its files. Each peer has "
              "[the fastest set-up that we found](bench/README.md#on-equal-terms), where the terms are explained. "
              "In PostgreSQL, each call is a transaction."),
        _grid(lines),
        _wrap(f"These are {rounds_of(matched)}, at commit {matched['commit']}, with all processes on {_processor(matched)}. "
              f"kho gets new nodes in each round.{gaps(matched)} [A separate run](bench/README.md#other-systems) has more peers, "
              f"without TLS. {results.faster_peers()}")])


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


def _replace_blocks(path, *texts):
    """Replaces the text between each pair of comments in a file."""
    done, rest = "", path.read_text(encoding="utf-8")
    for text in texts:
        before, _, rest = rest.partition(BEGIN)
        _, end, rest = rest.partition(END)
        if not end:
            raise RuntimeError(f"{path} has no place for the results; add these lines:\n{BEGIN}{END}")
        done += f"{before}{BEGIN}{text}{END}"
    path.write_text(done + rest, encoding="utf-8")


def update_guides():
    """Writes the published figures into README.md and bench/README.md."""
    report, matched = (json.loads((PUBLISHED / name).read_bytes()) for name in ("report.json", "matched.json"))
    results = Results(report)
    _replace_blocks(ROOT / "README.md", headline(matched), brief(results, matched))
    _replace_blocks(ROOT / "bench" / "README.md", matched_table(matched), table(results))
