/* page.js: polls status.json and renders it as the status page. The other scripts each cover one
 * topic. All share one scope, and index.html loads them in the order of their dependencies.
 *
 * The page computes no verdict of its own. It composes its sentences from the codes in the
 * document, and shows the document's English message for a code that it does not know. Text reaches
 * the page only through textContent, so a name from the cluster can never become markup.
 *
 * If the monitor does not respond, or says that its snapshot is stale, the verdict and the state of
 * each node become "unknown", and a notice says how old the remaining figures are. */
"use strict";

const POLL_MS = 2000;
const TIMEOUT_MS = 8000; // for one request
const SILENCE_MS = 15000; // without a response for this long, the data is not current

let latest = null; // the last status.json that arrived
let receivedAtMs = Date.now();
let failed = false; // the last request failed

function renderNotice(stale, silent) {
  const snapshot = latest?.snapshot;
  byId("stale").hidden = !stale;
  document.body.classList.toggle("stale", stale);

  fill(
    "stale",
    !stale
      ? []
      : [
          html("strong", "", text(silent ? "stale.silent" : "stale.old")),
          snapshot &&
            html(
              "span",
              "",
              text("stale.age", {
                time: clock(snapshot.taken_at_ms, true),
                age: duration((latest.age_ms + Date.now() - receivedAtMs) / 1000),
              }),
              {"aria-live": "off"},
            ),
        ],
  );
}

function renderHeader(snapshot) {
  document.documentElement.lang = language;
  document.documentElement.dataset.theme = isDark() ? "dark" : "light";
  for (const element of document.querySelectorAll("[data-text]"))
    element.textContent = text(element.dataset.text);
  for (const button of document.querySelectorAll("[data-language]"))
    button.setAttribute("aria-pressed", button.dataset.language === language);
  fill("theme", text(isDark() ? "theme.light" : "theme.dark"));
  fill("cluster", text("cluster", {...snapshot, id: snapshot?.cluster?.slice(0, 8)}, ""));
  fill("updated", snapshot ? text("updated", {time: clock(snapshot.taken_at_ms, true)}) : "");
}

function render() {
  const silent = failed || Date.now() - receivedAtMs > SILENCE_MS,
    snapshot = latest?.snapshot;
  const stale = silent || Boolean(snapshot && latest.stale);
  renderHeader(snapshot);
  renderNotice(stale, silent);
  renderVerdict(stale ? null : snapshot, stale);
  document.querySelector("main").hidden = !snapshot;
  if (!snapshot) return;
  renderQuality(snapshot, stale);
  renderNodes(snapshot, stale);
  renderCapacity(latest.capacity, snapshot);
  renderJobs(snapshot);
  renderSecurity(snapshot, stale);
  fill("events", latest.events.map(eventElement));
  renderCharts(latest); // last, because the charts take the space that remains
}

/* A document that cannot be rendered counts as no response, so that the previous verdict does not
 * stay on the screen as if it were current. */
async function poll() {
  const previous = [latest, receivedAtMs];
  try {
    const response = await fetch("status.json", {
      cache: "no-store",
      signal: AbortSignal.timeout(TIMEOUT_MS),
    });
    if (!response.ok) throw new Error("status.json: HTTP status " + response.status);
    [latest, receivedAtMs, failed] = [await response.json(), Date.now(), false];
    render();
  } catch (error) {
    console.warn(error);
    [latest, receivedAtMs, failed] = [...previous, true];
    render();
  } finally {
    setTimeout(poll, POLL_MS);
  }
}

function choose(name, value) {
  const address = new URL(location);
  address.searchParams.set(name, value);
  history.replaceState(null, "", address);
  language = chooseLanguage();
  render();
}

for (const button of document.querySelectorAll("[data-language]"))
  button.addEventListener("click", () => choose("lang", button.dataset.language));
byId("theme").addEventListener("click", () => choose("theme", isDark() ? "light" : "dark"));
prefersDark.addEventListener("change", render);
addEventListener("resize", render);
document.addEventListener("visibilitychange", render); // a hidden tab's timers may have been paused
render();
poll();
