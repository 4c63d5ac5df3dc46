// Indents the JSON of a record that is opened, and lets people fold its objects and lists.
// It works on the text: JSON.parse would round long numbers, such as ids, and drop repeated names.

const TOKEN = /"(?:[^"\\]|\\.)*"?|[{}[\],:]|[^\s{}[\],:"]+/gs;
const DEPTH_MAX = 40;
const PREVIEW_LENGTH = 120;
const LENGTH_MAX = 300_000; // a longer text would need more elements than a browser can show quickly

function add(parent, tag, className = "", text = "") {
  const made = document.createElement(tag);
  made.textContent = text;
  if (className) made.className = className;
  parent.append(made);
  return made;
}

function isJson(text) {
  try {
    JSON.parse(text);
    return true;
  } catch {
    return false;
  }
}

// Returns the start and the end of each match that the server has marked.
function marksOf(plain) {
  const marks = [];
  let start = 0;
  for (const { nodeName, textContent } of plain.childNodes) {
    if (nodeName === "MARK") marks.push([start, start + textContent.length]);
    start += textContent.length;
  }
  return marks;
}

// Adds a token that begins at `index` of the text. It uses up the marks before it.
function addMarked(parent, token, index, marks) {
  while (marks.length && marks[0][1] <= index) marks.shift();
  let done = 0;
  for (const [start, end] of marks) {
    if (start >= index + token.length) break;
    const first = Math.max(0, start - index);
    parent.append(token.slice(done, first));
    done = end - index;
    add(parent, "mark", "", token.slice(first, done));
  }
  parent.append(token.slice(done));
}

// Returns null if the text is no object or list. Of a text that was shortened, it shows the beginning.
function foldable(text, isShortened, marks) {
  if (text.length > LENGTH_MAX) return null;
  if (!/^\s*(\{\s*"|\[)/.test(text) || !(isShortened || isJson(text))) return null;
  const tokens = [...text.matchAll(TOKEN)];
  const whole = document.createElement("div");
  whole.className = "json";
  const open = []; // for each object or list that has begun: where, its preview, and the body that it is in
  let body = whole;
  let line = add(body, "div");
  for (let place = 0; place < tokens.length; place++) {
    const { 0: token, index } = tokens[place];
    const next = tokens[place + 1]?.[0];
    if (["{}", "[]"].includes(token + next)) {
      line.append(token + next);
      place++;
    } else if (token === "{" || token === "[") {
      if (open.length === DEPTH_MAX) return null;
      const details = add(body, "details");
      details.open = true;
      const summary = add(details, "summary");
      summary.append(...line.childNodes, token);
      line.remove();
      open.push({ index, preview: add(summary, "span", "preview", " …"), body });
      body = add(details, "div", "inner");
      line = add(body, "div");
    } else if (token === "}" || token === "]") {
      const begun = open.pop();
      if (!begun) return null;
      const inside = text.slice(begun.index + 1, index).replace(/\s+/g, " ");
      begun.preview.textContent = `${inside.slice(0, PREVIEW_LENGTH)}${inside.length > PREVIEW_LENGTH ? " …" : ""}${token}`;
      line = add(body.parentNode, "div", "", token);
      body = begun.body;
    } else if (token === ",") {
      line.append(",");
      line = add(body, "div");
    } else if (token === ":") line.append(": ");
    else addMarked(add(line, "span", next === ":" ? "name" : token[0] === '"' ? "text" : "literal"), token, index, marks);
  }
  return whole;
}

function indent(record) {
  for (const plain of record.querySelectorAll("pre:not([data-excerpt])")) {
    const indented = foldable(plain.textContent, "shortened" in plain.dataset, marksOf(plain));
    if (indented) plain.replaceWith(indented);
  }
}

// This event does not bubble.
document.addEventListener("toggle", ({ target }) => target.matches(".record[open]") && indent(target), { capture: true });
document.querySelectorAll(".record[open], .whole-record").forEach(indent);
document.querySelector(".whole-record mark")?.scrollIntoView({ block: "center" });
