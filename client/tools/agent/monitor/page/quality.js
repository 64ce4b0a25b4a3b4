/* quality.js: the four tiles on data quality. */
"use strict";

/* Each function returns a tile's tone, its main figure and its second line, or null if the figure
 * was not measured. `has` tells whether the snapshot has a problem or warning with a given code. */
const QUALITY = {
  correct: ({corrupt_blocks: n, scrub_age_seconds: age}, has) =>
    n == null
      ? null
      : [
          n > 0
            ? "bad"
            : has("scrub_overdue") || has("damaged") || has("suspect")
              ? "warn"
              : "good",
          text("correct.blocks", {n}),
          text("correct.scrub", {age: duration(age)}),
        ],
  complete: ({partitions_short: n, partitions_differing: differing}, has) =>
    n == null
      ? null
      : [
          n > 0 || has("replicas_differ") ? "warn" : "good",
          text("complete.short", {n}),
          text(
            differing == null
              ? "complete.unknown"
              : differing > 0
                ? "complete.differ"
                : n > 0
                  ? "complete.rest_agree"
                  : "complete.agree",
            {n: differing},
          ),
        ],
  clean: ({dead_bytes: dead, tombstones: n}) =>
    dead == null
      ? null
      : ["good", text("clean.dead", {bytes: bytes(dead)}), text("clean.tombstones", {n}, DASH)],
  live: ({ok, write_ms: write, read_ms: read, code}) =>
    ok == null
      ? null
      : ok
        ? [
            "good",
            text("live.ok", {write: latency(write), read: latency(read)}),
            text("live.probe"),
          ]
        : ["bad", text("live.failed"), capitalised(causeText(code) ?? DASH)],
};

function renderQuality(snapshot, stale) {
  const findings = [...(snapshot.problems ?? []), ...(snapshot.warnings ?? [])];
  const has = code => findings.some(finding => finding.code === code);

  fill(
    "quality",
    Object.entries(QUALITY).map(([name, describe]) => {
      const [measured, figure, detail] = describe(snapshot.quality?.[name] ?? {}, has) ?? [
        "none",
        text("unmeasured"),
        DASH,
      ];
      const tone = stale ? "none" : measured;
      // A tile also shows its name in the other language.
      const otherName = TEXT["quality." + name].find(word => word !== text("quality." + name));

      return html(
        "section",
        "tile " + tone,
        [
          row(
            html("h2", "", [
              html("span", "", text("quality." + name)),
              html("small", "", " · " + otherName),
            ]),
            stateLabel(tone, text("tone." + tone)),
          ),
          html("p", "figure", figure),
          html("p", "", detail),
        ],
        {"data-quality": name},
      );
    }),
  );
}
