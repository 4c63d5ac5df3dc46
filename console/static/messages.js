// The page "Messages": the pickers of its times, and Live, which goes on where the list ends.
// The list consists of parts. Each has every match after the position in its data-older.

const find = (id) => document.getElementById(id);
const RECORDS_KEPT = 500;
const ASK_MS = 1000;
const ASK_WHEN_BEHIND_MS = 200;
const form = find("search");
const button = find("live");
const list = find("records"); // null if the search has failed
const page = { ...list?.firstElementChild.dataset };
const isNewestFirst = "newestFirst" in page;
let position = page.newer;
let areOpen = false;
let arrived = 0;
let unsearched = 0;
let following = null; // ends the requests of Live

const count = (number, what) => `${number.toLocaleString("en")} ${what}${number === 1 ? "" : "s"}`;

// --- the form ---

for (const picker of form.querySelectorAll("[data-picks]")) {
  const field = find(picker.dataset.picks);
  // On its own, the picker would begin at the browser's local time.
  picker.addEventListener("focus", () => {
    picker.value = field.value.replace(" ", "T");
    picker.value ||= `${new Date().toISOString().slice(0, 16)}:00`;
  });
  picker.addEventListener("input", () => {
    field.value = picker.value;
    field.dispatchEvent(new Event("input"));
  });
}

// Somebody who enters a first time or offset expects the list to begin there.
for (const field of [form.elements.at, form.elements.offset]) {
  field.addEventListener("input", () => {
    if (field.value && !field.defaultValue) form.elements.start.value = "oldest";
  });
}

function isEdited() {
  const differs = (field) => (field.options ? field.selectedIndex !== Math.max(0, [...field.options].findIndex((option) => option.defaultSelected)) : field.value !== field.defaultValue);
  return [...form.querySelectorAll("[name]")].some(differs);
}

find("open")?.addEventListener("click", ({ target }) => {
  areOpen = !areOpen;
  target.textContent = areOpen ? "Close all" : "Open all";
  for (const record of list.querySelectorAll(".record")) record.open = areOpen;
});

// --- Live ---

function say(id, text) {
  find(id).hidden = !text;
  (find(id).firstElementChild ?? find(id)).textContent = text;
}

function link(side, from) {
  for (const anchor of document.querySelectorAll(`[data-side="${side}"]`)) {
    if (from) anchor.href = `${page.search}&${side}_than=${from}`;
    else anchor.removeAttribute("href");
  }
}

// The server has made the HTML from the same template as the other records, and has escaped what is in them.
function add(html) {
  const part = document.createElement("div");
  part.dataset.older = position;
  part.innerHTML = html;
  const records = part.querySelectorAll(".record");
  for (const record of records) record.open = areOpen;
  arrived += records.length;
  if (isNewestFirst) list.prepend(part);
  else list.append(part);
  const oldest = () => (isNewestFirst ? list.lastElementChild : list.firstElementChild);
  const sizeOf = (parent) => parent.querySelectorAll(".record").length;
  let isTrimmed = false;
  while (sizeOf(list) - sizeOf(oldest()) >= RECORDS_KEPT) {
    oldest().remove();
    isTrimmed = true;
  }
  if (isTrimmed) {
    link("older", oldest().dataset.older);
    find("found").textContent = "The list keeps only its newest records. Press Older for those before them.";
  }
  find("arrived").textContent = `Live has added ${count(arrived, "record")}.`;
}

function show(news) {
  if (news.is_replaced) position = `${news.position.split(".")[0]}.0`; // the start of the new topic
  if (news.html) add(news.html);
  position = news.position;
  link("newer", news.behind ? position : null);
  unsearched += news.unsearched;
  say("behind", news.behind ? `Live is behind by about ${count(news.behind, "record")}, and leaves none out.` : "");
  say("live-unsearched", unsearched ? `${count(unsearched, "new record")} could not be searched completely: a key or a value was not decoded, a value is not JSON, or a field cannot be compared.` : "");
  say("unreadable", news.unreadable.length ? `These partitions lack a leader or enough replicas now, so their records are missing here: ${news.unreadable.join(", ")}.` : "");
}

// Returns the news, or a problem. `isFinal` says that it will not pass.
async function ask(signal) {
  try {
    const response = await fetch(`${location.pathname}/live${page.search}&after=${position}`, { signal, redirect: "manual" });
    if (response.ok) return { news: await response.json() };
    if (response.type === "opaqueredirect") return { problem: "Your visit has ended. Load the page again, or start the console if it has stopped.", isFinal: true };
    const errorPage = new DOMParser().parseFromString(await response.text(), "text/html");
    const problem = errorPage.querySelector("[role=alert]")?.textContent ?? `The HTTP status is ${response.status}.`;
    return { problem, isFinal: [400, 403].includes(response.status) };
  } catch {
    return { problem: "The console does not answer." };
  }
}

async function follow(signal) {
  while (!signal.aborted) {
    const { news, problem, isFinal } = await ask(signal);
    if (signal.aborted) return;
    say("live-error", problem ? `Live ${isFinal ? "has stopped" : "waits"}. ${problem}` : "");
    if (isFinal) return setLive(false);
    if (news) show(news);
    button.textContent = !news ? "Live: reconnecting" : news.behind ? "Live: behind" : "Live: on";
    await new Promise((resolve) => setTimeout(resolve, news?.behind ? ASK_WHEN_BEHIND_MS : ASK_MS));
  }
}

// The form and the address remember it, so that Live stays on after a search or a reload.
function setLive(isOn) {
  following?.abort();
  following = isOn ? new AbortController() : null;
  form.elements.live.disabled = !isOn;
  const address = new URL(location);
  if (isOn) address.searchParams.set("live", "on");
  else address.searchParams.delete("live");
  history.replaceState(null, "", address);
  button.ariaPressed = String(isOn);
  button.textContent = isOn ? "Live: connecting" : "Live";
  if (isOn) follow(following.signal);
  else say("behind", "");
}

button.addEventListener("click", () => {
  if (following || (list && !isEdited())) return setLive(!following);
  form.elements.live.disabled = false; // the list must first show what the form asks for
  form.requestSubmit();
});

if (list && !form.elements.live.disabled) setLive(true);
