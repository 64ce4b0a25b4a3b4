/* verdict.js: the verdict, its problems and warnings, and the next step. */
"use strict";

const PROBLEMS_MAX = 4; // problems, and warnings, that are listed next to the verdict

function summary(snapshot) {
  const failover = snapshot.problems.some(({code}) => CODES.findings[code]?.severity === "failover");
  if (snapshot.health !== "unavailable")
    return text(failover ? "summary.failover" : "summary.available");

  const {
    partitions_unreadable: unreadable,
    partitions_unwritable: unwritable,
    partitions_unavailable: either,
    partitions_damaged: damaged,
  } = snapshot.availability ?? {};
  const sentence = (key, count) => text(key, {share: percent(count / snapshot.partitions)});

  if (!either) return text("summary.none");
  if (damaged === either && !unwritable) return sentence("summary.damaged", damaged);
  if (unreadable === either && unwritable === either) return sentence("summary.both", either);
  return [
    unreadable && sentence("summary.unreadable", unreadable),
    unwritable && sentence("summary.unwritable", unwritable),
  ]
    .filter(Boolean)
    .join(" ");
}

const capitalised = words => words[0].toUpperCase() + words.slice(1);
const causeText = code => (code ? text("cause." + code, {}, code) : null);

/* A full disk is always low on space too, which the page need not repeat. */
const isImplied = (code, node) => code === "disk_low" && node?.conditions.includes("disk_full");

function problemText(problem) {
  const sentence = text("finding." + problem.code, problem, null);
  if (sentence === null) return problem.message;
  const details = [
    problem.since_at_ms && text("since", {time: clock(problem.since_at_ms)}),
    causeText(problem.cause),
  ].filter(Boolean);
  return details.length > 0 ? `${sentence.slice(0, -1)} (${details.join(", ")}).` : sentence;
}

/* Returns sentences on how many copies remain, and on how many more failures they can take. */
function redundancy({availability, partitions, health, nodes}) {
  if (!availability) return [];
  const copies =
    availability.partitions_short === 0
      ? text("copies.all")
      : text("copies.short", {
          share: percent(availability.partitions_short / partitions),
          min: availability.copies_min,
          wanted: availability.copies_wanted,
        });
  if (health === "unavailable") return [copies];

  if (availability.node_failures_tolerated > 0) {
    const wholeZones = nodes.some(node => node.zone) && availability.zone_failures_tolerated > 0;
    return [
      copies,
      wholeZones
        ? text("margin.zones", {n: availability.zone_failures_tolerated})
        : text("margin.nodes", {n: availability.node_failures_tolerated}),
    ];
  }

  const zones = (availability.critical_zones ?? []).filter(Boolean);
  return [
    copies,
    zones.length === 0 || zones.length > 4
      ? text("margin.none")
      : text("margin.critical", {
          zones: new Intl.ListFormat(language, {type: "disjunction"}).format(zones),
        }),
  ];
}

function listed(sentences, classes, tone, max = PROBLEMS_MAX) {
  const shown = sentences.slice(0, max);
  if (sentences.length > shown.length)
    shown[shown.length - 1] = text("more", {n: sentences.length - shown.length + 1});
  return shown.map(sentence =>
    html("li", classes, [tone && icon(tone), html("span", "", sentence)]),
  );
}

const date = atMs => new Date(atMs).toLocaleDateString(language, {dateStyle: "medium"});
const quotaShare = quota => ratio(quota.percent, 100);

/* Describes a warning or a lapse. The English message of a protection has more details. */
function warningText(warning, snapshot) {
  if (warning.key && language === "en") return warning.message;
  const {subject = {}, others, other_nodes} = warning;
  const values = {
    ...warning,
    ...subject,
    principal: text("role." + subject.role, subject, null),
    date: subject.ends_at_ms && date(subject.ends_at_ms),
    share: percent(quotaShare(subject)),
    lead: duration((snapshot.version_lead_ms ?? 0) / 1000),
  };
  const sentence = text("finding." + warning.code, values, null);
  if (sentence === null) return warning.message;
  if (warning.code === "node_warning") return sentence; // Its message counts the other nodes.
  if (other_nodes) return sentence + " " + text("warning.other_nodes", {n: other_nodes});
  return others ? sentence + " " + text("warning.others", {n: others}) : sentence;
}

function nextText(next) {
  if (language === "en" || !Object.hasOwn(CODES.remedies, next.advice)) return next.message;
  const template = CODES.remedies[next.advice].text[LANGUAGES.indexOf(language)];
  return template.replace(/\{(\w+)\}/g, (_, name) => next[name]);
}

/* Each word is an element of its own, so that a line does not break after an option's hyphens. */
const commandElement = command =>
  html(
    "code",
    "",
    command.split(/(?<= )/).map(word => html("span", "", word)),
  );

const estimate = seconds =>
  seconds != null && html("span", "", text("next.estimate", {duration: duration(seconds)}));

function nextStep(sentence, command) {
  return [
    html("strong", "", text("next")),
    html("span", "", sentence),
    command && commandElement(command),
  ];
}

/* A step that cannot be undone comes second, and stands out less. The estimate belongs to it. */
function nextSteps(next) {
  const first = nextStep(nextText(next), next.command);
  if (!next.last_resort) return [...first, estimate(next.seconds)];

  const last = {...next, ...next.last_resort};
  return [
    ...first,
    html("div", "last-resort", [
      html("span", "", nextText(last)),
      commandElement(last.command),
      estimate(next.seconds),
    ]),
  ];
}

/* `snapshot` is null unless it is current. */
function renderVerdict(snapshot, stale) {
  const health = snapshot?.health ?? "unknown",
    word = text("health." + health, {}, health);
  document.title = word + " · kho";
  byId("verdict").dataset.health = health;
  fill("summary", [
    html("h1", "", [icon(HEALTH_TONES[health] ?? "none"), html("span", "", word)]),
    html("p", "", snapshot ? summary(snapshot) : text(stale ? "summary.stale" : "summary.waiting")),
  ]);

  if (!snapshot) {
    fill("problems", []);
    fill("next", stale ? nextStep(text("stale.next"), "kho status") : []);
    return;
  }

  const {warnings = [], next} = snapshot;
  const problems = snapshot.problems.filter(
    ({code, node}) =>
      !isImplied(
        code,
        snapshot.nodes.find(one => one.name === node),
      ),
  );

  // Alarms stand for long, so a new one must not disappear among "more problems".
  const isAlarm = ({code}) => code === "backup_alarm";
  const describe = one => (one.lapse ? warningText(one, snapshot) : problemText(one));
  fill("problems", [
    html("ul", "", [
      ...listed(problems.filter(one => !isAlarm(one)).map(describe), "problem"),
      ...listed(problems.filter(isAlarm).map(describe), "problem", null, Infinity),
      snapshot.rebalancing && html("li", "problem", text("finding.rebalancing")),
      ...listed(redundancy(snapshot), ""),
      ...listed(warnings.map(warning => warningText(warning, snapshot)), "warning", "info"),
    ]),
  ]);
  fill("next", next ? nextSteps(next) : []);
}
