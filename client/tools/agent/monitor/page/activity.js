/* activity.js: the capacity forecast, the background jobs and the events. */
"use strict";

/* A node that already refuses records matters more than any forecast. */
function forecast({days_left: days, limit, node}, problems) {
  const full = problems.find(one => ["disk_full", "disk_low", "memory_full"].includes(one.code));
  if (full || days === 0) return [stateLabel("bad", text("capacity.full", full ?? {node}))];
  if (days == null) return [html("small", "", text("capacity.steady"))];
  const tone = days < 7 ? "bad" : days < 30 ? "warn" : "good";
  const key = days > 3 * 365 ? "capacity.years" : "capacity.left";
  return [
    stateLabel(tone, text(key, {duration: duration(days * 86400)})),
    html("small", "", text("capacity." + limit, {node}, "")),
  ];
}

function renderCapacity(capacity, snapshot) {
  const title = (key, share) => html("span", "", `${text(key)} ${percent(share)}`);
  const usage = (key, share, note) =>
    html("div", "", [row(title(key, share), note), usageMeter(share)]);
  const {disk_used: used, disk_total: total} = capacity;
  const figures = text("capacity.used", {used: bytes(used), total: bytes(total)});
  fill("capacity", [
    usage("node.disk", ratio(used, total), total && html("small", "", figures)),
    usage("node.memory", total ? capacity.memory_percent / 100 : null),
    row(...forecast(capacity, snapshot.problems)),
  ]);
}

const jobRow = (key, state) => row(html("span", "", text(key)), state);

function jobProgress(key, state, share, details) {
  return html("div", "", [
    jobRow(key, state ?? html("strong", "", percent(share))),
    meter(share),
    html("small", "", details.filter(Boolean).join(" · ")),
  ]);
}

function rebalanceElement(job) {
  if (!job) return jobRow("rebalance", html("small", "", text("rebalance.none")));
  return jobProgress(
    "rebalance",
    job.blocked_node
      ? stateLabel("warn", text("rebalance.blocked", {node: job.blocked_node}))
      : null,
    ratio(job.records - job.records_left, job.records) ??
      ratio(job.partitions_complete, job.partitions),
    [
      text("job.partitions", {done: job.partitions_complete, total: job.partitions}),
      text("rebalance.left", {bytes: bytes(job.bytes_left)}) +
        (job.seconds_left == null
          ? ""
          : " " + text("next.estimate", {duration: duration(job.seconds_left)})),
    ],
  );
}

function repairElement(job) {
  if (!job) return jobRow("repair", html("small", "", text("repair.none")));
  if (job.stale)
    return jobRow(
      "repair",
      stateLabel("warn", text("repair.stale", {time: clock(job.updated_at_ms)})),
    );
  if (job.state === "failed")
    return jobRow(
      "repair",
      stateLabel("warn", text("repair.failed") + (job.code ? ` (${job.code})` : "")),
    );

  if (job.state === "running")
    return jobProgress("repair", null, ratio(job.partitions_done, job.partitions), [
      text("job.partitions", {done: job.partitions_done, total: job.partitions}, ""),
      text("repair.copied", {n: job.records_copied}, ""),
      job.seconds_left && text("next.estimate", {duration: duration(job.seconds_left)}),
    ]);
  return jobRow(
    "repair",
    html(
      "small",
      "",
      job.finished_at_ms
        ? text("repair.finished", {time: clock(job.finished_at_ms)})
        : text("repair.idle"),
    ),
  );
}

/* Returns the row of the oldest backup or of the slowest mirror, if there is one. The lapse of
 * another collection is no reason to doubt this age. */
function ageRow(key, ageKey, [oldest], problems) {
  const seconds = oldest?.age_seconds ?? oldest?.lag_seconds;
  if (seconds == null) return null;
  const age = text(ageKey, {duration: duration(seconds)});
  const lapsed = problems.some(one => one.key === `${key}/${oldest.collection}`);
  return jobRow(key, lapsed ? stateLabel("warn", age) : html("small", "", age));
}

/* Returns the rows of the work for encryption and erasure that the nodes have yet to do. */
function recompactionRows({encryption = {}, erasure = {}} = {}) {
  const files = (key, n) => n > 0 && jobRow(key, html("small", "", text("encryption.files", {n})));
  const pending = text("erasure.pending", {bytes: bytes(erasure.pending_bytes)});
  return [
    files("encryption.rotation", encryption.old_key_files),
    erasure.overdue_shards > 0
      ? jobRow("erasure", stateLabel("warn", text("erasure.overdue")))
      : erasure.pending_bytes > 0 && jobRow("erasure", html("small", "", pending)),
  ];
}

function renderJobs(snapshot) {
  fill(
    "jobs",
    snapshot.jobs
      ? [
          rebalanceElement(snapshot.rebalancing),
          repairElement(snapshot.jobs.repair),
          ageRow("backup", "backup.age", snapshot.jobs.backups ?? [], snapshot.problems),
          ageRow("mirror", "mirror.lag", snapshot.jobs.mirrors ?? [], snapshot.problems),
          ...recompactionRows(snapshot.security),
        ]
      : [html("small", "", text("unmeasured"))],
  );
}

function eventElement(event) {
  const tone = {warning: "warn", error: "bad"}[event.level];
  const detail =
    event.code === "health_changed"
      ? text("health." + event.detail, {}, null)?.toLowerCase()
      : event.code.startsWith("condition_")
        ? text("state." + event.detail, {}, null)
        : event.detail;
  return html("li", tone ?? "none", [
    html("time", "", clock(event.at_ms, true)),
    icon(tone ?? "info"),
    html("span", "", text("event." + event.code, {node: event.node, detail}, event.message)),
  ]);
}
