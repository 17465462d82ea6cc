// Draws the data of page.rs. Keys are untrusted, so all text goes through textContent.

/**
 * @typedef {{end: number, partial: boolean, reads: number[][], writes: number[]}} Recorded Rates by source and row.
 * @typedef {Recorded & {start: number}} Column
 * @typedef {(column: Column) => number[]} Rates
 * @typedef {{header: string[], rows: string[][], notes?: string[]}} Table
 */

const READ_RAMP = ["#fdf0d5", "#f9b45c", "#e2562b", "#7a1230"];
const WRITE_RAMP = ["#ece7f6", "#b3a2dc", "#7551b5", "#35166b"];
const TIER_RAMP = ["#e2562b", "#f2c14e", "#2b6cb0"];
const MEMORY_COLOUR = "#9fd5c0";
/** The colour scales are logarithmic, and span this many powers of ten. */
const DECADES = 2;
const ROW_LABELS = 16;

/** @type {(id: string) => HTMLElement} */
const byId = (id) => /** @type {HTMLElement} */ (document.getElementById(id));
/** @type {(values: number[]) => number} */
const sum = (values) => values.reduce((total, value) => total + value, 0);
const compact = new Intl.NumberFormat("en", { notation: "compact", maximumSignificantDigits: 2 });
/** @type {(value: number) => string} */
const rate = (value) => `${compact.format(value)}/s`;

/**
 * @type {{started: number, rows: string[], sources: string[], columns: Recorded[], failures: string[],
 *   keys: Table, forecast: Table}}
 */
const data = JSON.parse(byId("data").textContent);
const columns = data.columns.map((column, index) => ({ ...column, start: data.columns[index - 1]?.end ?? 0 }));
const duration = columns.at(-1)?.end ?? 0;
/** @type {(seconds: number) => string} */
const timestamp = (seconds) => new Date(data.started + seconds * 1000).toISOString();
/** @type {(seconds: number) => string} */
const clock = (seconds) => timestamp(seconds).slice(11, 19);
/** @type {(column: Column, row: number) => number[]} */
const bySource = (column, row) => column.reads.map((rates) => rates[row]);
/** @type {Rates} */
const reads = (column) => data.rows.map((_, row) => sum(bySource(column, row)));
/** @type {Rates} */
const writes = (column) => column.writes;
/** @type {(rates: Rates) => number} */
const mean = (rates) => sum(columns.map((column) => sum(rates(column)) * (column.end - column.start))) / duration;

/**
 * @param {Element} parent
 * @param {string} tag
 */
function add(parent, tag, textContent = "", properties = {}) {
  return parent.appendChild(Object.assign(document.createElement(tag), { textContent }, properties));
}

/**
 * @param {Element} parent
 * @param {string} tag
 * @param {Record<string, string | number>} attributes
 */
function addSvg(parent, tag, attributes) {
  const element = document.createElementNS("http://www.w3.org/2000/svg", tag);
  for (const [name, value] of Object.entries(attributes)) element.setAttribute(name, String(value));
  return parent.appendChild(element);
}

/**
 * @param {SVGElement} chart
 * @param {Column} column
 * @param {number} y
 * @param {number} height
 * @param {string} fill
 */
function bar(chart, column, y, height, fill) {
  if (height > 0) addSvg(chart, "rect", { y, height, x: column.start, width: column.end - column.start, fill });
}

/**
 * The colour at a position from 0 to 1.
 * @param {string[]} ramp
 * @param {number} position
 */
function interpolate(ramp, position) {
  const scaled = Math.max(0, position) * (ramp.length - 1);
  const index = Math.min(Math.floor(scaled), ramp.length - 2);
  const channels = [1, 3, 5].map((offset) => {
    const [from, to] = [ramp[index], ramp[index + 1]].map((hex) => parseInt(hex.slice(offset, offset + 2), 16));
    return Math.round(from + (to - from) * (scaled - index));
  });
  return `rgb(${channels})`;
}

/**
 * @param {PointerEvent} event
 */
function showTooltip(event) {
  const box = /** @type {Element} */ (event.currentTarget).getBoundingClientRect();
  const column = columns.find(({ end }) => end >= ((event.clientX - box.left) / box.width) * duration);
  const row = Math.floor(((event.clientY - box.top) / box.height) * data.rows.length);
  if (!column || !data.rows[row]) return;
  const served = bySource(column, row);
  const tooltip = byId("tooltip");
  tooltip.textContent = [
    `${data.rows[row]} to ${data.rows[row + 1] ?? "(last key)"}`,
    `${clock(column.start)} to ${clock(column.end)}${column.partial ? " (partial)" : ""}`,
    `reads ${rate(sum(served))}`,
    ...served.flatMap((value, source) => (value > 0 ? [`    ${data.sources[source]} ${rate(value)}`] : [])),
    `writes ${rate(column.writes[row])}`,
  ].join("\n");
  tooltip.hidden = false;
  tooltip.style.left = `${Math.max(0, event.clientX - tooltip.offsetWidth - 12)}px`;
  tooltip.style.top = `${Math.min(event.clientY + 12, innerHeight - tooltip.offsetHeight)}px`;
}

/**
 * Adds a panel, and lets `draw` fill its legend, its chart of totals and its map.
 * @param {string} id
 * @param {string} title
 * @param {(legend: HTMLElement, totals: SVGElement, map: SVGElement) => void} draw
 */
function addPanel(id, title, draw) {
  const panel = add(byId("maps"), "div");
  /** @type {(height: number, attributes: Record<string, string>) => SVGElement} */
  const chart = (height, attributes) =>
    addSvg(panel, "svg", {
      viewBox: `0 0 ${duration} ${height}`,
      preserveAspectRatio: "none",
      role: "img",
      ...attributes,
    });
  add(panel, "h2", title);
  const legend = add(panel, "div", "", { className: "legend" });
  const totals = chart(1, { class: "totals", "aria-label": `${title}, over time` });
  const map = chart(data.rows.length, { id, class: "map", "aria-label": `${title}, by key range and time` });
  const axis = add(panel, "div", "", { className: "axis" });
  for (const share of [0, 0.5, 1]) add(axis, "span", clock(share * duration));
  draw(legend, totals, map);
  for (const column of columns.filter(({ partial }) => partial)) bar(totals, column, 0, 1, "#1c273340");
  map.addEventListener("pointermove", showTooltip);
  map.addEventListener("pointerleave", () => {
    byId("tooltip").hidden = true;
  });
}

/**
 * @param {string} id
 * @param {string} title
 * @param {Rates} rates
 * @param {string[]} ramp
 */
function addRatePanel(id, title, rates, ramp) {
  const hottest = Math.max(...columns.flatMap(rates));
  const peak = Math.max(...columns.map((column) => sum(rates(column))));
  addPanel(id, peak > 0 ? `${title}, peak ${rate(peak)}` : title, (legend, totals, map) => {
    if (peak === 0) {
      add(legend, "span", "none sampled");
      return;
    }
    add(legend, "span", rate(hottest / 10 ** DECADES));
    add(legend, "i", "", { className: "ramp" }).style.background = `linear-gradient(to right, ${ramp})`;
    add(legend, "span", `${rate(hottest)} per row, log scale`);
    for (const column of columns) {
      const height = sum(rates(column)) / peak;
      bar(totals, column, 1 - height, height, ramp[1]);
      rates(column).forEach((value, row) => {
        if (value > 0) bar(map, column, row, 1, interpolate(ramp, 1 + Math.log10(value / hottest) / DECADES));
      });
    }
  });
}

function addTierPanel() {
  const tiers = data.sources.slice(1);
  const tierColours = tiers.map((_, index) => interpolate(TIER_RAMP, index / Math.max(1, tiers.length - 1)));
  const colours = [MEMORY_COLOUR, ...tierColours];
  addPanel("tiers", "Tier that served most reads", (legend, totals, map) => {
    data.sources.forEach((name, source) => {
      add(legend, "i").style.background = colours[source];
      add(legend, "span", name);
    });
    for (const column of columns) {
      const total = sum(reads(column)) || 1;
      const shares = column.reads.map((rates) => sum(rates) / total);
      shares.forEach((share, source) => {
        bar(totals, column, sum(shares.slice(0, source)), share, colours[source]);
      });
      data.rows.forEach((_, row) => {
        const served = bySource(column, row);
        if (sum(served) > 0) bar(map, column, row, 1, colours[served.indexOf(Math.max(...served))]);
      });
    }
  });
}

function addRowLabels() {
  data.rows.forEach((key, row) => {
    if (row % Math.ceil(data.rows.length / ROW_LABELS) !== 0) return;
    const characters = [...key];
    const text = characters.length > 26 ? [...characters.slice(0, 15), "…", ...characters.slice(-10)].join("") : key;
    add(byId("rows"), "div", text, { title: key }).style.top = `${(100 * row) / data.rows.length}%`;
  });
}

/**
 * @param {HTMLElement} section
 * @param {Table} table
 */
function addTable(section, { header, rows, notes = [] }) {
  const table = add(section, "table");
  [header, ...rows].forEach((cells, index) => {
    const row = add(table, "tr");
    for (const cell of cells) add(row, index === 0 ? "th" : "td", cell);
  });
  if (rows.length === 0) add(section, "p", "None reported.");
  for (const note of notes) add(section, "p", note);
}

const [from, to] = [0, duration].map((seconds) => timestamp(seconds).slice(0, 19).replace("T", " "));
byId("summary").textContent =
  `${from} to ${to} UTC. Mean reads ${rate(mean(reads))}, mean writes ${rate(mean(writes))}.`;
addRowLabels();
addRatePanel("reads", "Reads", reads, READ_RAMP);
addRatePanel("writes", "Writes", writes, WRITE_RAMP);
addTierPanel();
if (columns.some(({ partial }) => partial))
  add(byId("failures"), "p", "Times that are shaded in the top charts lack some nodes.");
for (const failure of data.failures) add(byId("failures"), "p", failure);
addTable(byId("keys"), data.keys);
addTable(byId("forecast"), data.forecast);
