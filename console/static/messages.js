// Shows new records as they are written, and keeps the links for saving in step with the search.

const form = document.getElementById("search");
const button = document.getElementById("live");
const list = document.getElementById("records");
const query = new URLSearchParams(location.search);
const SHOWN_MAX = 500;
const RETRY_MS = 1000;
const found = document.getElementById("found");
const unsearched = document.getElementById("live-unsearched");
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

function showUnsearched(count) {
  unsearched.hidden = count === 0;
  unsearched.textContent = `${count} new record${count === 1 ? "" : "s"} could not be searched completely: a key or a value was not decoded, a value is not JSON, or a field cannot be compared.`;
}

openAll.addEventListener("click", () => {
  areOpen = !areOpen;
  openAll.textContent = areOpen ? "Close all" : "Open all";
  for (const record of list.children) record.open = areOpen;
});

// With the id of the last event, the server continues just after it.
function follow(search, position = "") {
  const own = new EventSource(`${location.pathname}/live?${search}&${new URLSearchParams({ after: position })}`);
  stream = own;
  const note = ({ lastEventId }) => {
    position = lastEventId;
    button.textContent = "Live: on";
  };
  own.addEventListener("position", (event) => {
    note(event);
    showUnsearched(Number(event.data));
  });
  own.addEventListener("message", (event) => {
    note(event);
    add(JSON.parse(event.data));
  });
  own.addEventListener("error", async () => {
    button.textContent = "Live: reconnecting";
    if (own.readyState !== EventSource.CLOSED) return; // the browser tries again
    const goesOn = position && (await isOutage(own.url));
    if (stream !== own) return;
    if (goesOn) setTimeout(() => stream === own && follow(search, position), RETRY_MS);
    else form.requestSubmit(); // it was refused, and the page says why
  });
}

// An EventSource gives up after any HTTP error, and does not say which one it was.
async function isOutage(address) {
  try {
    const response = await fetch(address);
    response.body.cancel();
    return !response.redirected && (response.ok || response.status === 429 || response.status >= 500);
  } catch {
    return true;
  }
}

button.addEventListener("click", () => {
  if (stream) {
    stream.close();
    stream = null;
  } else {
    follow(new URLSearchParams(new FormData(form)));
  }
  button.setAttribute("aria-pressed", String(stream !== null));
  button.textContent = stream ? "Live: connecting" : "Live";
});
