/* format.js: chooses the language and the theme, and formats text and figures. */
"use strict";

/* The address chooses the language and the theme, so a bookmark keeps them. Otherwise the browser's
 * preferences apply. */
const parameter = name => new URLSearchParams(location.search).get(name);
const prefersDark = matchMedia("(prefers-color-scheme: dark)");
const isDark = () => (parameter("theme") ? parameter("theme") === "dark" : prefersDark.matches);
const chooseLanguage = () =>
  [parameter("lang"), ...navigator.languages, "en"]
    .map(tag => tag?.split("-")[0])
    .find(tag => LANGUAGES.includes(tag));
let language = chooseLanguage();

/* Returns the text of `key`, or `fallback` if the key is unknown or a placeholder has no value. */
function text(key, values = {}, fallback = key) {
  if (!Object.hasOwn(TEXT, key)) return fallback;
  const forms = TEXT[key][LANGUAGES.indexOf(language)].split("|");
  let complete = true;
  const result = forms.at(values.n === 1 ? 0 : -1).replace(/\{(\w+)\}/g, (_, name) => {
    complete &&= values[name] != null;
    return typeof values[name] === "number" ? number(values[name]) : values[name];
  });
  return complete ? result : fallback;
}

/* --- Figures. Each function returns a dash for a figure that was not measured. ---------------- */

const DASH = "–";
const formats = new Map(); // creating an Intl.NumberFormat is slow

function number(value, decimals = 0) {
  const key = language + decimals;
  if (!formats.has(key))
    formats.set(key, new Intl.NumberFormat(language, {maximumFractionDigits: decimals}));
  return value == null ? DASH : formats.get(key).format(value);
}

const rounded = value => number(value, value < 1 ? 2 : value < 10 ? 1 : 0);
const ratio = (part, total) => (part == null || !total ? null : part / total);

/* Rounding never turns "some" into 0 % or 100 %. */
function percent(share) {
  if (share == null) return DASH;
  if (share > 0 && share < 0.01) return "<1\u00a0%";
  return number(share < 1 ? Math.min(share * 100, 99) : 100) + "\u00a0%";
}

function bytes(value) {
  if (value == null) return DASH;
  const units = ["B", "KiB", "MiB", "GiB", "TiB", "PiB"];
  const power = Math.min(Math.floor(Math.log2(Math.max(value, 1)) / 10), units.length - 1);
  return rounded(value / 1024 ** power) + "\u00a0" + units[power];
}

function latency(ms) {
  if (ms == null) return DASH;
  return ms < 1000 ? rounded(ms) + "\u00a0ms" : rounded(ms / 1000) + "\u00a0s";
}

function duration(seconds) {
  const [unit, size] =
    seconds < 60
      ? ["seconds", 1]
      : seconds < 7200
        ? ["minutes", 60]
        : seconds < 172800
          ? ["hours", 3600]
          : ["days", 86400];
  return text(unit, {n: Math.round(Math.max(seconds, 0) / size)});
}

/* Returns the local time of day, with the date unless it is today. */
function clock(atMs, withSeconds = false) {
  const at = new Date(atMs),
    time = at.toTimeString().slice(0, withSeconds ? 8 : 5);
  if (at.toDateString() === new Date().toDateString()) return time;
  return at.toLocaleDateString(language, {day: "numeric", month: "short"}) + " " + time;
}
