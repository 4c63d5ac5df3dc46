// Shows new records as they are written, and keeps the links for saving in step with the search.

const form = document.getElementById("search");
const button = document.getElementById("live");
const list = document.getElementById("records");
const query = new URLSearchParams(location.search);
const SHOWN_MAX = 500;
const found = document.getElementById("found");
const openAll = document.getElementById("open");
let areOpen = false;
let arrived = 0;
let stream = null;

for (const id of ["jsonl", "csv"]) {
  const link = document.getElementById(id);
  if (!link) continue; // the search has failed
  link.href = `${location.pathname}.${id}?${query}`;
}

// The server has made the HTML from the same template as the other records, and has escaped what is in them.
function add(html) {
  list.insertAdjacentHTML("afterbegin", html);
  list.firstElementChild.open = areOpen;
  if (found) found.textContent = `${++arrived} new record${arrived === 1 ? "" : "s"} since you began to watch.`;
  while (list.children.length > SHOWN_MAX) list.lastElementChild.remove();
}

openAll.addEventListener("click", () => {
  areOpen = !areOpen;
  openAll.textContent = areOpen ? "Close all" : "Open all";
  for (const record of list.children) record.open = areOpen;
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
