// Shows new records as they are written, indents JSON, and keeps the links for saving in step with the search.

import { foldable } from "./json.js";

const form = document.getElementById("search");
const button = document.getElementById("live");
const list = document.getElementById("records");
const query = new URLSearchParams(location.search);
const SHOWN_MAX = 500;
const found = document.getElementById("found");
const fold = document.getElementById("fold");
const LENGTH_MAX = 5000; // of a key or value, as in the template
let isFolded = false;
let arrived = 0;
let stream = null;

for (const id of ["json", "csv"]) {
  const link = document.getElementById(id);
  if (!link) continue; // the search has failed
  link.href = `${location.pathname}.${id}?${query}`;
}

function element(tag, text, className = "") {
  const made = document.createElement(tag);
  made.textContent = text;
  if (className) made.className = className;
  return made;
}

function note({ schema, problem, link }) {
  const made = element("small", "", problem && "bad");
  const name = link ? Object.assign(element("a", schema), { href: document.body.dataset.root + link }) : schema;
  made.append(...(problem ? [`Not decoded${schema && " with "}`, name, `: ${problem}`] : [name]));
  return made;
}

// As the template does it.
function content(part, missing) {
  const cell = element("td", "");
  if (part === null) {
    cell.append(element("i", missing));
    return cell;
  }
  const [text, isShortened] = [part.text.slice(0, LENGTH_MAX), part.text.length > LENGTH_MAX];
  cell.append(foldable(text, isShortened) ?? element("pre", text));
  if (isShortened) cell.append(element("small", `Shortened from ${part.text.length} characters.`));
  if (part.problem || part.schema) cell.append(note(part));
  return cell;
}

function add(record) {
  const row = document.createElement("tr");
  row.append(element("td", record.time), element("td", record.partition, "number"), element("td", record.offset, "number"));
  row.append(content(record.key, "none"), content(record.value, "deleted (tombstone)"));
  if (record.headers.length) {
    row.lastChild.append(element("small", record.headers.map(([name, text]) => `${name}=${text}`).join(" ")));
  }
  applyFold(row);
  list.prepend(row);
  if (found) found.textContent = `${++arrived} new record${arrived === 1 ? "" : "s"} since you watch.`;
  while (list.rows.length > SHOWN_MAX) list.deleteRow(-1);
}

function applyFold(within) {
  for (const outermost of within.querySelectorAll(".json > details")) outermost.open = !isFolded;
}

for (const plain of list.querySelectorAll("pre")) {
  const indented = foldable(plain.textContent, "shortened" in plain.dataset);
  if (indented) plain.replaceWith(indented);
}

fold.addEventListener("click", () => {
  isFolded = !isFolded;
  fold.textContent = isFolded ? "Unfold all" : "Fold all";
  applyFold(list);
});

button.addEventListener("click", () => {
  if (stream) {
    stream.close();
    stream = null;
  } else {
    stream = new EventSource(`${location.pathname}/live?${new URLSearchParams(new FormData(form))}`);
    stream.addEventListener("message", ({ data }) => add(JSON.parse(data)));
    stream.addEventListener("error", ({ target }) => {
      if (target.readyState === EventSource.CLOSED) form.requestSubmit(); // it was refused, and the page says why
    });
  }
  button.setAttribute("aria-pressed", String(stream !== null));
  button.textContent = stream ? "Live: on" : "Live";
});
