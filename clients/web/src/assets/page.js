// Keeps the page that the address names up to date.

import { byId, draw } from "./blocks.js";
import { showLog } from "./log.js";

const INTERVAL_MS = 2000;
const LOADING_MS = 300;
const TIMEOUT_MS = 10000;
const TYPING_MS = 150;

const address = () => location.hash.replace(/^#\/?/, "");
const kind = () => address().split(/[/?]/)[0];
let timer;
let round = 0;
let path;

async function read() {
  try {
    const response = await fetch(`view/${address()}`, { signal: AbortSignal.timeout(TIMEOUT_MS) });
    if (!response.ok) throw new Error(await response.text());
    return await response.json();
  } catch (error) {
    const hint = "run weft ui again, or on the manager: weft doctor";
    return { error: { text: `the server of this page does not answer: ${error.message}`, hint } };
  }
}

function show({ error, title, at, problems, blocks, log, loading }) {
  const findings = [{ what: { text: error?.text }, hint: error?.hint }];
  draw("error", error ? [{ kind: "status", headline: "The state of the cluster is unknown", bad: true, findings }] : []);
  byId("blocks").className = blocks ? "" : "stale";
  if (error) document.title = "Unknown state - Weft";
  if (!blocks) return;
  document.title = `${problems ? `(${problems}) ` : ""}${title} - Weft`;
  byId("title").textContent = title;
  byId("problems").textContent = problems ? `${problems} problem${problems > 1 ? "s" : ""} in the cluster` : "";
  byId("updated").textContent = loading ? "Asking the nodes" : `As of ${new Date(at).toLocaleTimeString()}`;
  draw("blocks", blocks);
  showLog(log);
}

async function refresh() {
  clearTimeout(timer);
  const own = ++round;
  // A browser has six connections for all of its tabs, and each log takes one.
  if (document.hidden) {
    byId("blocks").className = "stale";
    document.title = document.title.replace(/^\(\d+\) /, "");
    return showLog(null);
  }
  const view = await read();
  if (own !== round) return;
  timer = setTimeout(refresh, view.loading ? LOADING_MS : INTERVAL_MS);
  show(view);
}

function navigate() {
  const [next, query] = address().split("?");
  if (next !== path) scrollTo(0, 0);
  path = next;
  document.querySelectorAll("nav a").forEach((link) => link.setAttribute("aria-current", link.hash === `#/${kind()}`));
  if (document.activeElement !== byId("search")) byId("search").value = new URLSearchParams(query).get("q") ?? "";
  refresh();
}

let typing;
byId("search").addEventListener("input", ({ target }) => {
  clearTimeout(typing);
  const to = `#/search?q=${encodeURIComponent(target.value)}`;
  typing = setTimeout(() => (kind() === "search" ? location.replace(to) : location.assign(to)), TYPING_MS);
});
addEventListener("keydown", (event) => {
  if (event.key !== "/" || event.target.matches("input")) return;
  event.preventDefault();
  byId("search").focus();
});
addEventListener("hashchange", navigate);
addEventListener("visibilitychange", refresh);
navigate();
