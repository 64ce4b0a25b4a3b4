/* nodes.js: the zones and their nodes. */
"use strict";

const CARDS_MAX = 9; // a cluster with more nodes gets small tiles instead of cards

/* Returns a node's tone and the words for its state. */
function nodeState(node, snapshot) {
  if (!node.reachable) {
    const problem = snapshot.problems?.find(
      one => one.node === node.name && one.code.startsWith("node_"),
    );
    const since = node.down_since_at_ms;
    return [
      "bad",
      text("state." + (problem?.code ?? "node_down"), {}, node.state) +
        (since ? " " + duration((snapshot.taken_at_ms - since) / 1000) : ""),
    ];
  }

  if (node.conditions?.length > 0)
    return [
      "warn",
      node.conditions
        .filter(code => !isImplied(code, node))
        .map(code => text("state." + code, {}, code))
        .join(", "),
    ];
  return ["good", text("state." + node.state, {}, node.state)];
}

function nodeElement(node, snapshot, stale, compact) {
  const [tone, label] = stale ? ["none", text("state.unknown")] : nodeState(node, snapshot);
  const stats = (node.reachable && node.stats) || {};
  const available = stats.disk_free + (stats.reclaimable_bytes ?? 0);
  const disk = ratio(Math.max(stats.disk_total - available, 0), stats.disk_total);
  const memory = ratio(stats.memory_percent, 100);
  const figures = [
    ["node.disk", percent(disk), usageMeter(disk)],
    ["node.memory", percent(memory), usageMeter(memory)],
    ["node.commit", latency(stats.commit_p99_us ? stats.commit_p99_us / 1000 : null)],
    ["node.safe", node.reachable && !stale ? text(node.safe_to_stop ? "yes" : "no") : DASH],
  ];

  const version = node.reachable ? (node.version ?? text("node.no_version")) : "";
  const attributes = {
    "data-node": node.name,
    "data-state": stale ? "unknown" : node.state,
    title: [
      `${node.address}:${node.port} ${version}`,
      label,
      ...figures.map(([key, value]) => `${text(key)}: ${value}`),
    ].join("\n"),
  };
  const name = html("strong", "name", node.name);

  if (compact && (stale || node.state === "up"))
    return html(
      "li",
      "node " + tone,
      [html("span", "state", [icon(tone), name]), usageMeter(disk)],
      attributes,
    );
  if (compact)
    return html("li", "node wide " + tone, [row(name, stateLabel(tone, label))], attributes);
  return html(
    "li",
    "node " + tone,
    [
      row(html("span", "", [name, html("small", "", " " + version)]), stateLabel(tone, label)),
      html(
        "dl",
        "",
        figures.map(([key, value, bar]) =>
          html("div", "", [
            html("dt", "", text(key)),
            html("dd", "", [html("span", "", value), bar]),
          ]),
        ),
      ),
    ],
    attributes,
  );
}

function renderNodes(snapshot, stale) {
  const nodes = snapshot.nodes ?? [],
    compact = nodes.length > CARDS_MAX,
    zones = new Map();
  const count = some =>
    stale
      ? ""
      : text("nodes.count", {up: some.filter(node => node.reachable).length, n: some.length});
  for (const node of nodes) zones.set(node.zone, [...(zones.get(node.zone) ?? []), node]);

  byId("zones").classList.toggle("compact", compact);
  fill("node-count", [count(nodes), compact && text("nodes.bars")].filter(Boolean).join(" · "));
  fill(
    "zones",
    [...zones].map(([zone, members]) =>
      html("section", "", [
        (zone || zones.size > 1) &&
          html("h3", "", [
            html("span", "", zone || text("zone.none")),
            html("small", "", " " + count(members)),
          ]),
        html(
          "ul",
          "",
          members.map(node => nodeElement(node, snapshot, stale, compact)),
        ),
      ]),
    ),
  );
}
