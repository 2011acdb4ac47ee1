// Draws the blocks of view.rs. Names and messages become text nodes, never markup.

const BOX = { width: 250, height: 28, row: 38, column: 420, characters: 22 };
// Length from which the text of a cell may wrap.
const LONG = 32;
// A short history fills the chart, in steps of this many minutes.
const MINUTES_STEP = 5;

function builder(namespace) {
  return (tag, attributes, ...children) => {
    const element = document.createElementNS(namespace, tag);
    Object.entries(attributes).forEach(([name, value]) => element.setAttribute(name, value));
    element.append(...children);
    return element;
  };
}
export const html = builder("http://www.w3.org/1999/xhtml");
const svg = builder("http://www.w3.org/2000/svg");
export const byId = (id) => document.getElementById(id);

const health = (bad) => (bad ? { class: "bad" } : {});
const cell = ({ text, to, bad }) =>
  to && text ? html("a", { href: `#/${to}`, ...health(bad) }, text) : html("span", health(bad), text);

function chart({ title, now, peak, values }, points) {
  const minutes = Math.max(1, Math.ceil((60 * values.length) / points / MINUTES_STEP)) * MINUTES_STEP;
  const width = (points * minutes) / 60 - 1;
  const top = Math.max(1, ...values);
  const line = values.map((value, age) => `${width - age},${(99 - (95 * value) / top).toFixed(1)}`).join(" ");
  return html("section", {},
    html("header", {}, html("h2", {}, title), html("strong", {}, now)),
    html("small", {}, values.length ? peak : ""),
    svg("svg", { viewBox: `0 0 ${width} 100`, preserveAspectRatio: "none", "aria-hidden": true },
      svg("path", { class: "axes", d: `M0 0V99H${width}M0 4H${width}M${width / 2} 0V99` }),
      svg("polygon", { points: `${width},100 ${line} ${width + 1 - values.length},100` }),
      svg("polyline", { points: line })),
    html("footer", {}, ...(values.length ? [`${minutes} min ago`, `${minutes / 2} min`, "now"] : ["Not measured"])
      .map((label) => html("small", {}, label))));
}

function curve([left, right], bad) {
  const start = left.x + BOX.width;
  // A line within one column ends on the right side too.
  const end = left.x === right.x ? start : right.x;
  const middle = left.x === right.x ? start + BOX.row : end - (BOX.column - BOX.width) / 2;
  const d = `M${start} ${left.y}C${middle} ${left.y} ${middle} ${right.y} ${end} ${right.y}`;
  return svg("path", { d, ...health(bad || right.bad) });
}

function box({ text, to, bad, note, x, y }) {
  const name = text.length > BOX.characters ? `${text.slice(0, BOX.characters - 1)}…` : text;
  return svg("a", { ...(to && { href: `#/${to}` }), ...health(bad), transform: `translate(${x} ${y})` },
    svg("title", {}, text),
    svg("rect", { y: -BOX.height / 2, width: BOX.width, height: BOX.height, rx: 6 }),
    svg("text", { x: 10, y: 4 }, name),
    svg("text", { x: BOX.width - 10, y: 4, class: "note", "text-anchor": "end" }, note));
}

function map({ columns, lines, bad_lines }) {
  const left = (column) => 2 + column * BOX.column;
  const places = new Map(columns.flatMap(([, boxes], column) =>
    boxes.map(([it, note], row) => [it.to ?? it.text, { ...it, note, x: left(column), y: 8 + (row + 1) * BOX.row }])));
  // Both ends draw a line, so that either can highlight it.
  const curves = ({ to, text }) => [lines, bad_lines].flatMap((all, bad) =>
    all.filter((ends) => ends.includes(to ?? text)).map((ends) => curve(ends.map((it) => places.get(it)), bad)));
  const height = Math.max(0, ...[...places.values()].map(({ y }) => y)) + BOX.height;
  return html("section", {},
    svg("svg", { class: "map", viewBox: `0 0 ${left(2) + BOX.width + 2} ${height}` },
      ...columns.map(([title], column) => svg("text", { x: left(column), y: 20, class: "note" }, title)),
      ...[...places.values()].map((place) => svg("g", {}, box(place), ...curves(place)))));
}

const KINDS = {
  map,
  note: ({ text }) => html("p", { class: "note" }, text),
  charts: ({ charts, points }) => html("div", { class: "charts" }, ...charts.map((it) => chart(it, points))),
  status: ({ headline, bad, findings }) =>
    html("section", { class: bad ? "status problem" : "status" },
      html("h2", {}, headline),
      ...findings.map(({ what, hint }) => html("p", {}, cell(what), html("code", {}, hint)))),
  facts: ({ facts }) =>
    html("section", {}, html("dl", {}, ...facts.map(([name, values]) =>
      html("div", {}, html("dt", {}, name), ...values.map((value) => html("dd", {}, cell(value))))))),
  progress: ({ subject, text, done, total }) =>
    html("section", {}, cell(subject), `: ${text}`, html("progress", { value: done, max: total })),
  table: ({ title, head, rows, pager }) =>
    html("section", {},
      html("header", {}, html("h2", {}, title), ...pager.map(cell)),
      html("table", {},
        html("tr", {}, ...head.map((name) => html("th", {}, name))),
        ...rows.map((row) =>
          html("tr", {}, ...row.map((it) => html("td", it.text.length > LONG ? { class: "long" } : {}, cell(it))))))),
};

// Replaces only the nodes that differ, so that selection, focus and scroll positions stay.
function patch(parent, children) {
  const old = [...parent.childNodes];
  children.forEach((child, at) => {
    if (!old[at]) parent.append(child);
    else if (old[at].cloneNode().isEqualNode(child.cloneNode())) patch(old[at], [...child.childNodes]);
    else old[at].replaceWith(child);
  });
  old.slice(children.length).forEach((child) => child.remove());
}

export const draw = (id, blocks) => patch(byId(id), blocks.map((block) => KINDS[block.kind](block)));
