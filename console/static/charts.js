// Draws the charts of a page with Chart.js, and keeps them and the rates of topics current.

const PAUSE_MS = 2500;
const SPAN_MIN_MS = 60_000;
const section = document.querySelector("[data-lines]");

function amount(value, unit) {
  if (value == null) return "?";
  if (unit !== "B/s") return value.toLocaleString("en", { maximumFractionDigits: value < 10 ? 1 : 0 }) + unit;
  const power = Math.min(3, Math.floor(Math.log10(Math.max(1, value)) / 3));
  return `${Number((value / 1000 ** power).toPrecision(3))} ${["", "k", "M", "G"][power]}B/s`;
}

const clock = (time, timeStyle) => new Date(time).toLocaleTimeString("en-GB", { timeStyle, timeZone: "UTC" });

function create(canvas, unit) {
  const label = (item) => ` ${item.dataset.label}: ${amount(item.parsed.y, unit)}`;
  // Labels of the time axis are at whole minutes, or at quarters of a minute at first.
  const afterBuildTicks = (axis) => {
    const step = 1000 * ([15, 30, 60, 120, 300, 600, 900].find((s) => (axis.max - axis.min) / s / 1000 < axis.chart.width / 110) ?? 1800);
    const last = axis.max - (36 * (axis.max - axis.min)) / axis.chart.width; // a later label would not fit
    axis.ticks = [];
    for (let value = Math.ceil(axis.min / step) * step; value <= last; value += step) axis.ticks.push({ value, step });
  };
  const time = (value, index, ticks) => clock(value, ticks[index].step < 60_000 ? "medium" : "short");
  Chart.defaults.font.family = getComputedStyle(canvas).fontFamily;
  return new Chart(canvas, {
    type: "line",
    options: {
      animation: false,
      clip: false,
      layout: { autoPadding: false, padding: { right: 4 } },
      maintainAspectRatio: false,
      interaction: { mode: "index", intersect: false },
      plugins: { legend: { display: false }, tooltip: { itemSort: (a, b) => b.raw - a.raw, filter: (item) => item.raw != null, callbacks: { label, title: ([item]) => item && `${clock(item.parsed.x, "medium")} UTC` } } },
      scales: {
        x: { type: "linear", afterBuildTicks, grid: { drawOnChartArea: false }, ticks: { maxRotation: 0, callback: time } },
        y: { min: 0, suggestedMax: 4, border: { display: false }, ticks: { maxTicksLimit: 6, precision: 0, callback: (value) => amount(value, unit) } },
      },
    },
  });
}

function draw(figure, times, lines, note) {
  const { unit, empty } = figure.dataset;
  const [canvas, message, legend] = ["canvas", ".plot p", "ul"].map((name) => figure.querySelector(name));
  const chart = Chart.getChart(canvas) ?? create(canvas, unit);
  const summaries = [];
  legend.replaceChildren();
  chart.data.labels = times;
  chart.data.datasets = lines.map(([label, values], index) => {
    const data = [...Array(times.length - values.length).fill(null), ...values];
    const item = legend.appendChild(document.createElement("li"));
    item.append(`${label} `, Object.assign(document.createElement("strong"), { textContent: amount(data.at(-1), unit) }));
    summaries.push(`${label}: now ${amount(data.at(-1), unit)}, at most ${amount(Math.max(0, ...data), unit)}.`);
    const color = getComputedStyle(item, "::before").backgroundColor;
    const pointRadius = data.map((_, at) => (data[at - 1] == null && data[at + 1] == null ? 2 : 0)); // no line shows it
    const fill = index === 0 && (unit || lines.length === 1) ? { target: "origin", above: Chart.helpers.color(color).alpha(0.12).rgbString() } : false;
    return Object.assign(chart.data.datasets[index] ?? {}, { label, data, fill, pointRadius, order: -index, borderWidth: 2, borderJoinStyle: "round", borderColor: color, backgroundColor: color });
  });
  const { x, y } = chart.options.scales;
  x.max = times.at(-1) ?? Date.now();
  x.min = Math.min(times[0] ?? x.max, x.max - SPAN_MIN_MS);
  x.ticks.color = y.ticks.color = getComputedStyle(message).color;
  x.grid.color = y.grid.color = x.border.color = getComputedStyle(figure).borderTopColor;
  chart.update();
  canvas.setAttribute("aria-label", `${figure.firstElementChild.firstChild.textContent.trim()}, since ${clock(x.min, "short")} UTC. ${summaries.join(" ")}`);
  message.hidden = lines.some(([, values]) => values.some((value) => value != null));
  canvas.classList.toggle("empty", !message.hidden);
  message.textContent = (!lines.length && (empty || (note && "The console keeps no history of this."))) || "No values yet. The console measures every 5 seconds.";
}

async function refresh() {
  const get = async (address) => (await fetch(address)).json();
  const rated = document.querySelectorAll("[data-topic]");
  const rates = new Map(rated.length ? await get(`${document.body.dataset.root}/charts/rates.json`).catch(() => []) : []);
  for (const place of rated) place.querySelector(".rate").textContent = amount(rates.get(place.dataset.topic), "");
  if (!section) return;
  const found = await get(section.dataset.lines).catch(() => null);
  const textContent = found?.note ?? "The console does not answer, or your visit has ended. These charts are out of date.";
  const notice = section.querySelector(".notice");
  if (notice.textContent !== textContent) Object.assign(notice, { textContent, hidden: !textContent });
  if (found) for (const figure of section.querySelectorAll("figure")) draw(figure, found.times_ms, found.charts[figure.dataset.chart] ?? [], found.note);
}

async function keepCurrent() {
  if (!document.hidden) await refresh();
  setTimeout(keepCurrent, PAUSE_MS);
}

if (section) await import("/static/chartkick/Chart.bundle.js");
matchMedia("(prefers-color-scheme: dark)").addEventListener("change", refresh);
document.addEventListener("rows", refresh); // a filter has replaced them
keepCurrent();
