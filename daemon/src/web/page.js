// Draws overview.json. Names and messages are added as text nodes, never as markup.
"use strict";

const INTERVAL_MS = 2000;
const TIMEOUT_MS = 10000;
const BOX = { width: 250, height: 28, row: 38, column: 420, perColumn: 30, characters: 22 };

const byId = (id) => document.getElementById(id);
const health = (item) => ({ class: item.problem ? "bad" : "" });

function builder(namespace) {
  return (tag, attributes, ...children) => {
    const element = document.createElementNS(namespace, tag);
    Object.entries(attributes).forEach(([name, value]) => element.setAttribute(name, value));
    element.append(...children);
    return element;
  };
}
const html = builder("http://www.w3.org/1999/xhtml");
const svg = builder("http://www.w3.org/2000/svg");

// Leaves unchanged content alone, so that selected text stays selected.
function fill(id, children) {
  const old = [...byId(id).children];
  if (old.length !== children.length || old.some((child, i) => !child.isEqualNode(children[i]))) {
    byId(id).replaceChildren(...children);
  }
}

function showStatus(problems, notes = []) {
  const count = problems.length;
  const headline = count ? `${count} problem${count > 1 ? "s" : ""}` : "All nodes and services are healthy";
  document.title = `Weft: ${headline}`;
  byId("status").className = count ? "bad" : "";
  const details = problems.map(({ text, hint }) => html("p", {}, text, html("code", {}, hint ?? "")));
  fill("status", [html("h2", {}, headline), ...details, ...notes.map((note) => html("p", {}, note))]);
}

function showTable(id, head, items, cells) {
  const row = (tag, attributes, texts) => html("tr", attributes, ...texts.map((text) => html(tag, {}, text)));
  const rows = items.map((item) => row("td", health(item), cells(item)));
  fill(id, rows.length ? [row("th", {}, head), ...rows] : [row("th", {}, [`No ${id}`])]);
}

function box(item, note, { x, y }) {
  const name = item.name.length > BOX.characters ? `${item.name.slice(0, BOX.characters - 1)}…` : item.name;
  return svg("g", { ...health(item), transform: `translate(${x} ${y})` },
    svg("title", {}, item.problem?.text ?? item.name),
    svg("rect", { y: -BOX.height / 2, width: BOX.width, height: BOX.height, rx: 6 }),
    svg("text", { x: 10, y: 4 }, name),
    svg("text", { x: BOX.width - 10, y: 4, class: "note", "text-anchor": "end" }, note));
}

function link(left, right) {
  if (!left || !right) return [];
  const start = left.x + BOX.width;
  const middle = (start + right.x) / 2;
  return [svg("path", { d: `M${start} ${left.y}C${middle} ${left.y} ${middle} ${right.y} ${right.x} ${right.y}` })];
}

function showTopology({ networks, services, nodes }) {
  const columns = [
    ["Networks", networks, (network) => network.driver.split(", ").pop()],
    ["Services", services, (service) => service.replicas],
    ["Nodes", nodes, (node) => (node.problem ? node.state : node.role)],
  ];
  const places = new Map();
  const boxes = columns.flatMap(([title, items, note], column) => {
    const x = 2 + column * BOX.column;
    const shown = [...items].sort((a, b) => !a.problem - !b.problem).slice(0, BOX.perColumn);
    shown.forEach((item, row) => places.set(item.id, { x, y: 8 + (row + 1) * BOX.row }));
    const heading = shown.length < items.length ? `${title} (${shown.length} of ${items.length})` : title;
    return [svg("text", { x, y: 20, class: "note" }, heading), ...shown.map((it) => box(it, note(it), places.get(it.id)))];
  });
  const links = services.flatMap((service) => [
    ...service.networks.flatMap((id) => link(places.get(id), places.get(service.id))),
    ...service.nodes.flatMap((id) => link(places.get(service.id), places.get(id))),
  ]);
  const height = Math.max(0, ...[...places.values()].map(({ y }) => y)) + BOX.height;
  byId("topology").setAttribute("viewBox", `0 0 ${2 * BOX.column + BOX.width + 4} ${height}`);
  fill("topology", [...links, ...boxes]);
}

function show(overview) {
  const { error, nodes, services, networks, faults } = overview;
  document.querySelector("main").className = error ? "stale" : "";
  if (error) return showStatus([error]);
  const notes = [...faults, ...services.flatMap((item) => item.note ?? [])];
  showStatus([...nodes, ...services].flatMap((item) => item.problem ?? []), notes);
  showTopology(overview);
  showTable("services", ["Name", "Mode", "Replicas", "In", "Out"], services,
    (it) => [it.name, it.mode, it.replicas, it.traffic.received, it.traffic.sent]);
  showTable("nodes", ["Name", "Role", "Status", "Tasks", "In", "Out"], nodes,
    (it) => [it.name, it.role, `${it.state}, ${it.availability}`, it.tasks, it.traffic.received, it.traffic.sent]);
  showTable("networks", ["Name", "Driver", "Tasks", "Subnets"], networks,
    (it) => [it.name, it.driver, it.tasks, it.subnets]);
  byId("updated").textContent = `Updated at ${new Date().toLocaleTimeString()}`;
}

async function refresh() {
  try {
    const response = await fetch("overview.json", { signal: AbortSignal.timeout(TIMEOUT_MS) });
    show(await response.json());
  } catch (error) {
    show({ error: { text: `the daemon does not answer: ${error.message}`, hint: "on its host: weft doctor" } });
  }
  setTimeout(refresh, INTERVAL_MS);
}

refresh();
