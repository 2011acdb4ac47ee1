// Follows the log of a service or task.

import { byId, html } from "./blocks.js";

const LINES_MAX = 2000;
const RETRY_MS = 3000;
// Pause after each part of the stream, so that a flood of lines leaves the page responsive.
const PACE_MS = 50;
// Control sequences of terminals, such as colours (ECMA-48, section 5.4).
const CONTROL = /\x1b\[[0-?]*[ -/]*[@-~]/g;
const CLOCK = new Intl.DateTimeFormat([], { dateStyle: "short", timeStyle: "medium" });

const lines = byId("log-lines");
const sleep = (time) => new Promise((resolve) => setTimeout(resolve, time));
let current;

function filter(line) {
  line.hidden = !line.textContent.toLowerCase().includes(byId("log-filter").value.toLowerCase());
}

function add(records) {
  const isAtEnd = lines.scrollHeight - lines.scrollTop - lines.clientHeight < 20;
  const split = (record) => record.text.replace(/\r?\n$/, "").split(/\r?\n/).map((text) => ({ ...record, text }));
  for (const { task, time, text } of records.flatMap(split).slice(-LINES_MAX)) {
    const origin = html("span", { class: "note" }, `${CLOCK.format(time)} ${task}  `);
    const line = Object.assign(html("div", {}, origin, text.replace(CONTROL, "")), { time });
    filter(line);
    // The earlier lines of each task arrive together.
    let before = lines.lastChild;
    while (before?.time > time) before = before.previousSibling;
    lines.insertBefore(line, before ? before.nextSibling : lines.firstChild);
  }
  [...lines.children].slice(0, -LINES_MAX).forEach((line) => line.remove());
  if (isAtEnd) lines.scrollTop = lines.scrollHeight;
}

async function read(target, signal) {
  const response = await fetch(`log/${target}`, { signal });
  if (!response.ok) throw new Error(await response.text());
  byId("log-state").textContent = "Live";
  const reader = response.body.pipeThrough(new TextDecoderStream()).getReader();
  // A new stream repeats the last lines.
  const shown = lines.lastChild?.time ?? -1;
  let rest = "";
  for (let part; !(part = await reader.read()).done && !signal.aborted; await sleep(PACE_MS)) {
    const complete = (rest + part.value).split("\n");
    rest = complete.pop();
    const records = complete.map((line) => JSON.parse(line));
    add(records.filter(({ time }) => time > shown));
    const failure = records.find(({ error }) => error);
    if (failure) throw new Error(failure.error);
  }
}

async function follow(target, signal) {
  while (!signal.aborted) {
    const error = await read(target, signal).catch((error) => error);
    if (signal.aborted) return;
    byId("log-state").textContent = error?.message ?? (lines.firstChild ? "Ended" : "No output");
    if (!error) return;
    await sleep(RETRY_MS);
  }
}

export function showLog(log) {
  if (log?.target === current?.target) return;
  current?.reading.abort();
  current = log && { target: log.target, reading: new AbortController() };
  lines.replaceChildren();
  byId("log").hidden = !log;
  if (!log) return;
  byId("log-title").textContent = log.title;
  follow(log.target, current.reading.signal);
}

byId("log-filter").addEventListener("input", () => [...lines.children].forEach(filter));
