/* elements.js: builds the elements from which all sections are made. */
"use strict";

const byId = id => document.getElementById(id);

/* `content` is a string, or a list of elements in which false and null are skipped. */
function build(element, attributes, content) {
  for (const [name, value] of Object.entries(attributes)) element.setAttribute(name, value);
  if (Array.isArray(content)) element.append(...content.filter(Boolean));
  else element.textContent = content;
  return element;
}

const html = (tag, classes, content = [], attributes = {}) =>
  build(
    document.createElement(tag),
    classes ? {class: classes, ...attributes} : attributes,
    content,
  );
const svg = (tag, attributes, content = []) =>
  build(document.createElementNS("http://www.w3.org/2000/svg", tag), attributes, content);

/* Replaces an element's content only if it differs. That keeps a selected command selected, and
 * keeps a screen reader from repeating the verdict. */
function fill(id, content) {
  const element = byId(id),
    fresh = build(element.cloneNode(false), {}, content);
  if (!element.isEqualNode(fresh)) element.replaceChildren(...fresh.childNodes);
}

/* Each tone has a shape of its own: a tick, a triangle, an octagon and a question mark. */
const CIRCLE = "M12 2a10 10 0 1 0 0 20a10 10 0 1 0 0-20z";
const ICONS = {
  good: CIRCLE + "M7.5 12.5l3 3l6-6.5",
  warn: "M12 2.5L22.5 21h-21zM12 10v4M12 17.5v.1",
  bad: "M8 2h8l6 6v8l-6 6H8l-6-6V8zM8.5 8.5l7 7M15.5 8.5l-7 7",
  none: CIRCLE + "M9 9.5a3 3 0 1 1 4.5 2.6q-1.5.8-1.5 1.9M12 17.5v.1",
  info: CIRCLE + "M12 11.5V17M12 7.5v.1",
};
const HEALTH_TONES = {healthy: "good", degraded: "warn", unavailable: "bad", unknown: "none"};

const icon = tone =>
  svg("svg", {class: "icon", viewBox: "0 0 24 24", "aria-hidden": true}, [
    svg("path", {d: ICONS[tone]}),
  ]);
const stateLabel = (tone, label) =>
  html("span", "state " + tone, [icon(tone), html("span", "", label)]);
const row = (...content) => html("div", "row", content);
const meter = (share, tone = "") =>
  svg("svg", {class: "meter " + tone, "aria-hidden": true}, [
    svg("rect", {width: (100 * Math.min(share ?? 0, 1)).toFixed(1) + "%", height: "100%"}),
  ]);
const usageMeter = share => meter(share, share >= 0.95 ? "bad" : share >= 0.85 ? "warn" : "");
