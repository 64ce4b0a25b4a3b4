/* security.js: the section on certificates, the audit log, holds and quotas. */
"use strict";

const SECURITY_TONES = {off: "none", enforced: "good"};

function securityRows({requests_denied, principals}, findings) {
  const figure = value => html("small", "", value);
  const ends = (principals ?? []).map(one => one.ends_at_ms).filter(Boolean);
  const end = ends.length > 0 ? date(ends.reduce((a, b) => Math.min(a, b))) : DASH;
  const due = findings.some(one => one.code.endsWith("_expiring"));
  return [
    jobRow("security.denied", figure(number(requests_denied))),
    jobRow("security.certificate", due ? stateLabel("warn", end) : figure(end)),
  ];
}

function auditFigure(audit, has) {
  if (has("audit_full")) return stateLabel("bad", text("audit.full"));
  if (audit.auditors.length === 0) return stateLabel("warn", text("audit.none"));
  const backlog = text("audit.backlog", {bytes: bytes(audit.backlog_bytes)});
  return has("audit_backlog") ? stateLabel("warn", backlog) : html("small", "", backlog);
}

/* Each row appears only if its feature is in use. */
function privacyRows({audit, erasure = {}} = {}, findings) {
  const has = code => findings.some(one => one.code === code);
  return [
    audit && jobRow("audit", auditFigure(audit, has)),
    erasure.holds > 0 && jobRow("hold", html("small", "", number(erasure.holds))),
  ];
}

function quotaElement(quota) {
  const figures = {used: bytes(quota.used_bytes), total: bytes(quota.quota_bytes)};
  return html("div", "", [
    row(
      html("span", "", text("security.quota", quota)),
      html("small", "", text("capacity.used", figures)),
    ),
    usageMeter(quotaShare(quota)),
  ]);
}

/* Of the quotas, only the fullest is shown. */
function renderSecurity({security, problems = [], warnings = []}, stale) {
  const level = security?.level;
  const tone = (!stale && SECURITY_TONES[level]) || "none";
  const [fullest] = [...(security?.quotas ?? [])].sort((a, b) => quotaShare(b) - quotaShare(a));
  fill("security-level", [stateLabel(tone, text("security." + level, {}, text("state.unknown")))]);
  fill("security", [
    ...(level && level !== "off" ? securityRows(security, [...problems, ...warnings]) : []),
    ...privacyRows(security, [...problems, ...warnings]),
    fullest && quotaElement(fullest),
  ]);
}
