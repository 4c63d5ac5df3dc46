// Filters a table while the visitor types, and labels its cells, so that a phone can show each row as a card.

const PAUSE_MS = 250;

function label(list) {
  const labels = [...list.querySelectorAll("thead th")].map((heading) => heading.dataset.label);
  for (const row of list.querySelectorAll("tbody tr")) {
    for (const cell of row.cells) cell.dataset.label = labels[cell.cellIndex];
  }
}

function filterWhileTyping(list, form) {
  let timer;
  let pending;

  // The server has made the HTML, and has escaped what is in it.
  async function load() {
    const address = `?${new URLSearchParams(new FormData(form))}`;
    const { signal } = (pending = new AbortController());
    const text = await fetch(address, { signal }).then((response) => response.text()).catch(() => "");
    if (signal.aborted) return;
    const page = new DOMParser().parseFromString(text, "text/html");
    if (!page.getElementById(list.id)) return location.assign(address); // that page says what is wrong
    history.replaceState(null, "", address);
    // The links and filters of the page's other tables must pass on the new filter too.
    for (const shown of document.querySelectorAll(".list")) {
      const fresh = page.getElementById(shown.id);
      if (!fresh || (shown !== list && shown.querySelector(":popover-open"))) continue;
      for (const part of [".kept", ".rows"]) shown.querySelector(part)?.replaceWith(fresh.querySelector(part) ?? "");
      label(shown);
    }
    document.dispatchEvent(new Event("rows"));
  }

  form.addEventListener("input", () => {
    clearTimeout(timer);
    pending?.abort();
    timer = setTimeout(load, PAUSE_MS);
  });
  form.addEventListener("submit", () => {
    clearTimeout(timer);
    pending?.abort();
  });
}

for (const list of document.querySelectorAll(".list")) {
  label(list);
  const form = list.querySelector("[role=search]");
  if (form) filterWhileTyping(list, form);
}

// The buttons for ticked dead letters work only while some are ticked.
for (const form of document.querySelectorAll(".ticks")) {
  const all = form.querySelector(".all");
  if (!all) continue;
  const boxes = [...form.querySelectorAll("[name=only]")];
  const update = (event) => {
    if (event?.target === all) for (const box of boxes) box.checked = all.checked;
    const count = boxes.filter((box) => box.checked).length;
    Object.assign(all, { hidden: !boxes.length, checked: count === boxes.length, indeterminate: count > 0 && count < boxes.length });
    for (const button of form.querySelectorAll("[formaction]")) button.disabled = count === 0;
  };
  form.addEventListener("change", update);
  addEventListener("pageshow", update); // Back brings the ticks back
  update();
}
