/* charts.js: the charts of the last hour. */
"use strict";

const SAMPLE_MS = 10000; // the shortest time between two samples of the history

/* A scale has `ticks`, a `label` for a value, and its `position` from 0 (bottom) to 1 (top). */
function linearScale(values) {
  const highest = Math.max(...values, 3),
    power = 10 ** Math.floor(Math.log10(highest / 3));
  const step = [1, 2, 5, 10].map(factor => factor * power).find(one => one * 3 >= highest);
  const steps = Math.ceil(highest / step);
  return {
    ticks: Array.from({length: steps + 1}, (_, i) => i * step),
    label: value => number(value) + "/s",
    position: value => value / (steps * step),
  };
}

/* Latencies span orders of magnitude, and one spike must not flatten the rest of the hour. */
function latencyScale(values) {
  const powers = values.filter(value => value > 0).map(Math.log10);
  const low = Math.floor(Math.min(...powers, 0)),
    high = Math.ceil(Math.max(...powers, 1));
  const stride = high - low > 4 ? 2 : 1,
    steps = Math.ceil((high - low) / stride);
  return {
    ticks: Array.from({length: steps + 1}, (_, i) => 10 ** (low + i * stride)),
    label: latency,
    position: value => Math.max(Math.log10(value) - low, 0) / (steps * stride),
  };
}

const HEALTH_ROWS = ["unavailable", "degraded", "healthy"];
const healthScale = {
  ticks: HEALTH_ROWS,
  label: health => text("health." + health),
  position: health => (HEALTH_ROWS.indexOf(health) + 0.5) / HEALTH_ROWS.length,
};

/* The time axis covers the last hour, or less while the monitor's history is shorter. Samples that
 * are more than `gapMs` apart are not connected. */
function timeAxis({history, now_at_ms: end, interval_ms: intervalMs}) {
  const covered = history.length > 0 ? end - history[0].at_ms : 0;
  const [minutes, tickMinutes] = [
    [3, 1],
    [6, 2],
    [15, 5],
    [30, 10],
  ].find(([span]) => span * 60000 >= covered) ?? [60, 15];
  const start = end - minutes * 60000,
    step = tickMinutes * 60000,
    ticks = [];
  for (let at = Math.ceil(start / step) * step; at <= end; at += step) ticks.push(at);
  return {start, end, ticks, gapMs: 3 * Math.max(intervalMs, SAMPLE_MS)};
}

/* Draws the axes, and the elements that `plot` returns when it is given the functions that map a
 * time and a value to pixels. The chart is drawn at its real size, so its labels never shrink. */
function drawChart(name, axis, scale, plot) {
  const box = byId(name + "-chart"),
    width = box.clientWidth,
    height = box.clientHeight;
  const rem = parseFloat(getComputedStyle(document.documentElement).fontSize);
  // The left margin fits the longest label, at about half a rem per character.
  const left = rem * (0.6 + 0.5 * Math.max(...scale.ticks.map(tick => scale.label(tick).length)));
  const right = width - rem,
    top = 0.8 * rem,
    bottom = height - 1.4 * rem;

  const x = at =>
    +(left + ((right - left) * (at - axis.start)) / (axis.end - axis.start)).toFixed(1);
  const y = value => +(bottom - (bottom - top) * scale.position(value)).toFixed(1);

  // A narrow chart omits some times, so that their labels do not overlap.
  const stride = Math.ceil((3 * rem) / (x(axis.ticks[1]) - x(axis.ticks[0])));
  const times = axis.ticks.filter((_, i) => i % stride === 0);
  const marks = plot(x, y).filter(mark => mark.getAttribute("d"));

  fill(box.id, [
    svg("svg", {role: "img", "aria-label": text("chart." + name)}, [
      ...scale.ticks.flatMap(tick => [
        svg("path", {class: "grid", d: `M${left} ${y(tick)}H${right}`}),
        svg(
          "text",
          {x: left - 0.4 * rem, y: y(tick) + 0.3 * rem, "text-anchor": "end"},
          scale.label(tick),
        ),
      ]),
      ...times.flatMap(at => [
        svg("path", {class: "grid", d: `M${x(at)} ${top}V${bottom + 0.25 * rem}`}),
        svg(
          "text",
          {x: x(at), y: height - 0.2 * rem, "text-anchor": "middle"},
          new Date(at).toTimeString().slice(0, 5),
        ),
      ]),
      ...marks,
      marks.length === 0 &&
        svg(
          "text",
          {x: (left + right) / 2, y: (top + bottom) / 2 - 0.4 * rem, "text-anchor": "middle"},
          text("chart.empty"),
        ),
    ]),
  ]);
}

/* `series` maps the key of each line's label to its member in the samples. The lines differ in
 * their dashes as well as in colour. */
function drawLines(name, axis, samples, series, createScale, format) {
  const members = Object.values(series);
  const values = samples.flatMap(sample => members.map(member => sample[member] ?? 0));

  fill(
    name + "-legend",
    Object.keys(series).map((key, i) =>
      html("span", "", [
        svg("svg", {"aria-hidden": true}, [
          svg("line", {class: "series series-" + i, x1: 1, x2: "100%", y1: "50%", y2: "50%"}),
        ]),
        html("span", "", text(key) + " "),
        html("strong", "", format(samples.at(-1)?.[members[i]])),
      ]),
    ),
  );

  drawChart(name, axis, createScale(values), (x, y) =>
    members.map((member, i) => {
      const d = samples
        .map((sample, at) => {
          const previous = samples[at - 1];
          if (sample[member] == null) return "";
          const point = `${x(sample.at_ms)} ${y(sample[member])}`;
          const connected =
            previous?.[member] != null && sample.at_ms - previous.at_ms <= axis.gapMs;
          // A sample after a gap begins a new line. "h0" draws it even if it stays alone.
          return connected ? "L" + point : `M${point}h0`;
        })
        .join("");
      return svg("path", {class: "series series-" + i, d});
    }),
  );
}

function renderCharts(status) {
  const axis = timeAxis(status),
    samples = status.history.filter(sample => sample.at_ms >= axis.start);

  drawLines(
    "rate",
    axis,
    samples,
    {"chart.write": "writes_per_second", "chart.read": "reads_per_second"},
    linearScale,
    value => (value == null ? DASH : rounded(value) + "/s"),
  );

  drawLines(
    "latency",
    axis,
    samples,
    {"chart.write": "write_p99_ms", "chart.read": "read_p99_ms", "chart.commit": "commit_p99_ms"},
    latencyScale,
    latency,
  );

  fill("health-legend", text("chart.span", {duration: duration((axis.end - axis.start) / 1000)}));
  drawChart("health", axis, healthScale, (x, y) =>
    HEALTH_ROWS.map(health => {
      const d = samples
        .map((sample, at) => {
          // A sample describes the time since the previous one.
          const from = Math.max(
            samples[at - 1]?.at_ms ?? sample.at_ms - SAMPLE_MS,
            sample.at_ms - axis.gapMs,
            axis.start,
          );
          return sample.health === health ? `M${x(from)} ${y(health)}H${x(sample.at_ms) + 1}` : "";
        })
        .join("");
      return svg("path", {class: "span " + HEALTH_TONES[health], d});
    }),
  );
}
