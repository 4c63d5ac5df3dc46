// Keeps the number of records of the listed topics current, and shows how fast it grows.

const places = [...document.querySelectorAll("[data-topic]")];
const PAUSE_MS = 2000;
const SAMPLES_MAX = 6;
const samples = []; // the oldest first

function show(place) {
  const name = place.dataset.topic;
  const [first, last] = [samples[0], samples.at(-1)].map((each) => ({ time_ms: each.time_ms, ...each.topics.get(name) }));
  place.querySelector(".count").textContent = last.records?.toLocaleString("en") ?? "?";
  if (samples.length === 1) return;
  const isKnown = first.written != null && last.written != null && last.written >= first.written;
  const rate = ((last.written - first.written) * 1000) / (last.time_ms - first.time_ms);
  place.querySelector(".rate").textContent = isKnown ? rate.toLocaleString("en", { maximumFractionDigits: rate < 10 ? 1 : 0 }) : "?";
}

async function look() {
  const began = performance.now();
  if (document.hidden) samples.length = 0;
  else {
    try {
      const response = await fetch(document.querySelector("[data-counts]").dataset.counts);
      const { time_ms, topics } = await response.json();
      samples.push({ time_ms, topics: new Map(Object.entries(topics)) });
      if (samples.length > SAMPLES_MAX) samples.shift();
      places.forEach(show);
    } catch {
      samples.length = 0;
      for (const place of places) place.querySelector(".rate").textContent = "?";
    }
  }
  // Many partitions take long to ask, and must not keep the brokers busy.
  setTimeout(look, Math.max(samples.length === 1 ? PAUSE_MS / 2 : PAUSE_MS, 10 * (performance.now() - began)));
}

if (places.length) look();
