// Draws the cluster again after each answer of the server, and shows an earlier moment if the visitor asks for it.

const ASK_MS = 300;
const ASK_SLOWLY_MS = 2000;
const find = (id) => document.getElementById(id);
const root = document.body.dataset.root; // every address of this visit begins with it
const nodes = find("nodes");
const canBreak = nodes.dataset.canBreak === "yes";
let past = null; // the number of the moment that is shown, or null for now
let hiding; // the timer that hides the notice
let last = null; // the newest message
const moments = []; // number, time and title of each moment, the oldest first
const before = new Map(); // what each cell said, to mark those that change

function element(tag, text = "", className = "") {
  const made = document.createElement(tag);
  made.textContent = text;
  if (className) made.className = className;
  return made;
}

function update(parent, key, made) {
  if (before.get(key) !== undefined && before.get(key) !== made.textContent) made.classList.add("changed");
  before.set(key, made.textContent);
  parent.append(made);
}

// What has not changed must stay: a link or a button that is replaced loses the focus, and a click that has begun.
function replaceIfChanged(parent, children) {
  const said = children.map((child) => child.textContent).join("\n");
  if (said === parent.dataset.said) return false;
  parent.dataset.said = said;
  parent.replaceChildren(...children);
  return true;
}

// --- nodes ---

function drawNodes(view, processes) {
  const focused = document.activeElement?.closest?.("[data-node]")?.dataset.node;
  const action = document.activeElement?.dataset.action;
  const boxes = [];
  const known = (role) => Object.keys(processes).filter((name) => name.startsWith(role)).map((name) => Number(name.split("-")[1]));
  const controllers = new Set([...Object.keys(view?.controllers ?? {}).map(Number), ...known("controller-")]);
  const brokers = new Map(known("broker-").map((id) => [id, { broker_id: id, leads: 0 }]));
  for (const broker of view?.brokers ?? []) brokers.set(broker.broker_id, broker);
  const combined = view?.combined ?? [];
  const roleOf = (id) => (id === view?.controller_id ? `is active, term ${view.controller_epoch}` : "is on standby");
  for (const id of controllers) {
    const state = processes[`controller-${id}`] ?? view.controllers[id];
    if (!combined.includes(id)) boxes.push(drawNode(`controller-${id}`, `Controller ${id}`, [roleOf(id)], state));
  }
  for (const [id, broker] of brokers) {
    const state = processes[`broker-${id}`] ?? (broker.fenced ? "unreachable" : "running");
    const isCombined = combined.includes(id);
    let roles = [broker.fenced ? "is fenced, so it cannot lead" : `leads ${count(broker.leads, "partition")}`];
    if (isCombined) roles = [`Broker ${id} ${roles[0]}`, `Controller ${id} ${roleOf(id)}`];
    const stale = (view?.partitions ?? []).filter((each) => each.stale_leaders.includes(id)).length;
    if (state === "cut off") roles = stale ? [`still believes that it leads ${count(stale, "partition")}`] : [];
    boxes.push(drawNode(`broker-${id}`, isCombined ? `Node ${id}` : `Broker ${id}`, roles, state));
  }
  if (replaceIfChanged(nodes, boxes) && focused) {
    // A button that is gone must not hand its focus to that of another node.
    const box = document.querySelector(`[data-node="${focused}"]`);
    (box?.querySelector(`[data-action="${action}"]`) ?? box)?.focus();
  }
}

const count = (number, what) => `${number} ${what}${number === 1 ? "" : "s"}`;

const ACTIONS = {
  running: ["kill", "pause", "cut off"],
  paused: ["resume", "kill"],
  "cut off": ["reconnect", "kill"],
  down: ["start"],
};
const HINTS = {
  kill: "The process ends at once, as in a power failure",
  pause: "The process hangs, with open connections",
  "cut off": "The process keeps running, but no other node can reach it, as if the network between them were broken",
};

function drawNode(name, title, roles, state) {
  const kind = { down: "gone", unreachable: "gone", paused: "silent", "cut off": "silent" }[state] ?? "";
  const box = element("article", "", `node ${kind}`);
  box.dataset.node = name;
  box.tabIndex = -1;
  box.append(element("h3", title));
  const lines = state === "cut off" ? [state, ...roles] : kind ? [state] : roles;
  while (lines.length < roles.length) lines.push("\u00a0"); // a box that shrinks would move the buttons
  lines.forEach((line, place) => update(box, `${name} ${place}`, element("p", line)));
  if (canBreak && past === null) {
    const buttons = element("div", "", "row");
    for (const action of ACTIONS[state] ?? []) {
      const button = element("button", action[0].toUpperCase() + action.slice(1));
      button.dataset.action = action;
      if (HINTS[action]) button.title = HINTS[action];
      button.setAttribute("aria-label", `${button.textContent} ${title}`);
      button.addEventListener("click", () => act(name, action, button));
      buttons.append(button);
    }
    box.append(buttons);
  }
  return box;
}

async function act(node, action, button) {
  button.setAttribute("aria-disabled", "true");
  document.querySelector(".story").scrollTop = 0; // where the explanation will appear
  const form = new FormData(find("act"));
  form.set("node", node);
  form.set("action", action);
  const answer = await fetch(find("act").getAttribute("action"), {
    method: "POST",
    body: new URLSearchParams(form),
    headers: { Accept: "application/json" },
  });
  button.removeAttribute("aria-disabled");
  const notice = answer.ok ? await answer.json() : { text: "The console has refused this. Reload the page.", is_error: true };
  find("notice").textContent = notice.text;
  find("notice").classList.toggle("bad", notice.is_error);
  find("notice").hidden = false;
  hideNoticeSoon();
}

// A notice covers partitions, so only an error stays.
function hideNoticeSoon() {
  clearTimeout(hiding);
  if (!find("notice").classList.contains("bad")) hiding = setTimeout(() => (find("notice").hidden = true), 6000);
}

hideNoticeSoon(); // the page may have come with one

// --- partitions ---

function drawPartitions(view, processes) {
  const table = find("partitions");
  const head = element("tr");
  const brokers = view.brokers.map((each) => [`Broker ${each.broker_id}`]);
  for (const [title, lesson] of [["Partition"], ...brokers, ["Leader epoch", "epoch"], ["High watermark", "high-watermark"]]) {
    const cell = element("th", lesson ? "" : title);
    if (lesson) {
      const link = element("a", title);
      link.href = `${root}/learn#${lesson}`;
      cell.append(link);
    }
    cell.scope = "col";
    head.append(cell);
  }
  const rows = view.partitions.map((partition) => {
    const name = `${partition.topic}-${partition.partition}`;
    const row = element("tr");
    const title = element("th", name);
    title.scope = "row";
    row.append(title);
    for (const broker of view.brokers) row.append(replica(partition, name, broker.broker_id, processes[`broker-${broker.broker_id}`]));
    update(row, `${name} epoch`, element("td", String(partition.leader_epoch), "number"));
    row.append(element("td", partition.high_watermark ?? "?", "number"));
    return row;
  });
  table.style.setProperty("--brokers", brokers.length); // for the layout on a phone
  replaceIfChanged(table.tHead, [head]);
  table.tBodies[0].replaceChildren(...rows);
  find("empty").hidden = rows.length > 0;
  find("test-cluster").hidden = !view.is_test_cluster;
  find("left-out").hidden = view.left_out === 0;
  find("left-out").textContent = `The table leaves out ${count(view.left_out, "partition")}, and prefers those with problems.`;
}

function replica(partition, name, broker, process = "running") {
  const cell = element("td");
  if (!partition.replicas.includes(broker)) return cell;
  const leads = partition.leader === broker;
  const believes = partition.stale_leaders.includes(broker);
  const isInSync = partition.isr.includes(broker);
  const end = partition.log_ends[broker];
  const behind = end === undefined || partition.leader === null ? undefined : (partition.log_ends[partition.leader] ?? end) - end;
  let role = leads ? "leads" : believes ? "believes it leads" : isInSync ? "in sync" : "not in sync";
  const isMissed = isInSync && process !== "running"; // the controllers have not noticed it yet
  if (isMissed) role += `, but ${process}`;
  const fault = partition.faults[broker];
  if (fault) role += `, ${fault}`;
  // An old leader may have taken records that nobody copies.
  const difference = behind > 0 && !isInSync ? ` −${behind}` : behind < 0 && believes ? ` +${-behind}` : "";
  const place = difference || (end === undefined ? "" : ` ${end}`);
  const shown = element("span", role, `replica ${isMissed || fault || !isInSync ? "behind" : leads ? "leader" : "in-sync"}`);
  if (before.get(`${name} ${broker}`) !== undefined && before.get(`${name} ${broker}`) !== role) cell.classList.add("changed");
  before.set(`${name} ${broker}`, role);
  shown.append(element("small", place));
  cell.append(shown);
  return cell;
}

// --- events ---

const clock = (ms) => `${new Date(ms).toISOString().slice(11, 19)} UTC`;

function addMoments(received) {
  const list = find("events");
  const missed = received.length && moments.length ? received[0].number - moments.at(-1).number - 1 : 0;
  if (missed > 0) list.prepend(element("li", `This tab was away, and has missed ${count(missed, "moment")} here.`));
  for (const moment of received) {
    moments.push({ number: moment.number, time_ms: moment.time_ms, title: moment.events.map((each) => each.title).join("; ") });
    for (const event of moment.events) {
      const item = element("li", "", event.kind);
      const time = element("time", clock(moment.time_ms));
      time.dateTime = new Date(moment.time_ms).toISOString();
      item.append(time, " ", element("strong", event.title), " ");
      const look = element("button", "Show this moment"); // events of one moment have the same picture
      look.setAttribute("aria-label", `Show this moment, after: ${event.title}`);
      look.addEventListener("click", () => goTo(moments.findIndex((each) => each.number === moment.number)));
      item.append(look);
      const why = element("p", `${event.why} `);
      const links = [["More", event.lesson], ...(event.rule === null ? [] : [[`Rule ${event.rule}`, `rule-${event.rule}`]])];
      for (const [text, place] of links) {
        const link = element("a", text);
        link.href = `${root}/learn#${place}`;
        why.append(text === "More" ? "" : " · ", link);
      }
      item.append(why);
      list.prepend(item);
    }
  }
  if (received.length) find("quiet").hidden = true;
}

// --- the past ---

async function goTo(place) {
  const moment = moments[place];
  const answer = moment && (await fetch(`${root}/live/moments/${moment.number}`));
  if (!answer?.ok) return;
  past = place;
  document.body.classList.add("past");
  document.querySelector("h1").textContent = "The cluster, as it was";
  find("notice").hidden = true;
  find("moment").hidden = false;
  find("moment-time").textContent = clock(moment.time_ms);
  find("moment-title").textContent = moment.title;
  find("earlier").setAttribute("aria-disabled", String(place === 0));
  find("later").setAttribute("aria-disabled", String(place === moments.length - 1));
  draw(await answer.json());
  if (!find("moment").contains(document.activeElement)) {
    document.querySelector("h1").scrollIntoView(); // in a narrow window, the events are far below
    find("now").focus({ preventScroll: true });
  }
}

find("earlier").addEventListener("click", () => goTo(past - 1));
find("later").addEventListener("click", () => goTo(past + 1));
find("now").addEventListener("click", () => {
  past = null;
  document.body.classList.remove("past");
  document.querySelector("h1").textContent = "The cluster, live";
  find("moment").hidden = true;
  if (last?.view) draw(last.view, last.processes);
  document.querySelector(".scroll").focus();
});

// What the processes did is in the view, too. Only while there is no newer view, the server knows more about them.
function draw(view, processes = {}) {
  const seen = {};
  for (const broker of view.brokers) if (broker.process) seen[`broker-${broker.broker_id}`] = broker.process;
  for (const [id, state] of Object.entries(view.controllers)) seen[`controller-${id}`] = state;
  drawNodes(view, { ...seen, ...processes });
  drawPartitions(view, { ...seen, ...processes });
  drawReported(view);
}

function drawReported({ faults, notes }) {
  const lines = [...faults.map((text) => element("li", text, "bad")), ...notes.map((text) => element("li", text))];
  replaceIfChanged(find("reported-list"), lines);
  find("reported").hidden = lines.length === 0;
}

function drawLoad(load, view, processes) {
  const place = find("load");
  if (!place || !load) return;
  const missing = new Set(
    (view?.partitions ?? [])
      .filter((each) => each.topic === load.topic)
      .flatMap((each) => each.isr.filter((id) => (processes[`broker-${id}`] ?? "running") !== "running")),
  );
  const stale = (view?.partitions ?? []).filter((each) => each.topic === load.topic && each.stale_leaders.length);
  let waits = "";
  if (load.waiting_ms > 500) {
    waits = ` The producer has waited for ${(load.waiting_ms / 1000).toFixed(1)} s`;
    if (missing.size) waits += `: broker ${[...missing].join(" and ")} does not answer, and is still in the ISR.`;
    else waits += stale.length ? ": it still sends to the old leader, which can acknowledge nothing." : ".";
  }
  if (stale.length && load.acked - load.consumed > 20) {
    const names = stale.map((each) => `${each.topic}-${each.partition}`).join(", ");
    waits +=
      ` The consumer still reads ${names} from the old leader, which has no new records. Nothing is lost: the consumer` +
      " continues when you reconnect that broker, or when the broker notices that it is cut off and sends its clients away.";
  }
  place.textContent =
    `${load.acked} records acknowledged, ${load.consumed} consumed, ${load.failed} failed. ` +
    `The slowest write took ${load.longest_wait_ms} ms.${waits}${load.problem && ` The last error: ${load.problem}`}`;
}

function show(message) {
  last = message;
  const { view, problem, processes } = last;
  showProblem(problem);
  addMoments(last.moments);
  if (past === null) {
    if (view) draw(view, processes);
    else drawNodes(view, processes);
  }
  drawLoad(last.load, view, processes);
}

function showProblem(problem) {
  find("problem").hidden = !problem;
  if (problem && find("problem").textContent !== problem) find("problem").textContent = problem; // or it is read out again
}

async function ask() {
  let message = null;
  try {
    const response = await fetch(`${root}/live/state?after=${moments.at(-1)?.number ?? 0}`, { redirect: "manual" });
    if (response.type === "opaqueredirect") return showProblem("Your visit has ended. Load the page again, or start the console if it has stopped.");
    message = await response.json();
  } catch {
    showProblem("The console does not answer. Is `klamm console` still running?");
  }
  setTimeout(ask, message && !document.hidden ? ASK_MS : ASK_SLOWLY_MS);
  if (message) show(message);
}

ask();
