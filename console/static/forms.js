// Sends forms without leaving the page, so that they keep their input after an error, and are not sent twice.

const notice = document.getElementById("notice");

document.addEventListener("submit", async (event) => {
  const form = event.target;
  if (form.getAttribute("method") !== "post" || "opensPage" in form.dataset) return;
  event.preventDefault();
  if (form.ariaBusy) return;
  form.ariaBusy = "true";
  const result = await send(form, event.submitter);
  if (result.next) {
    location.assign(result.next); // the form stays busy until that page is there
    return;
  }
  form.ariaBusy = null;
  if (result.question) ask(result.question);
  else showError(form, result.text);
});

// A typed offset or time selects its kind, and a choice that needs neither clears the field.
for (const field of document.querySelectorAll("[data-position-for]")) {
  const choice = field.form.elements[field.dataset.positionFor];
  const needsField = () => ["offset", "time"].includes(choice.value);
  let isChosen = needsField();
  field.addEventListener("input", () => {
    const text = field.value.trim();
    if (!text || (isChosen && /^\d+$/.test(text))) return; // digits can be either
    const isDate = /^20\d\d(0[1-9]|1[0-2])(0[1-9]|[12]\d|3[01])$/.test(text); // as in 20260131
    choice.value = /^\d{1,9}$/.test(text) && !isDate ? "offset" : "time";
  });
  choice.addEventListener("change", () => {
    isChosen = needsField();
    if (!isChosen) field.value = "";
  });
}

// The browser may bring a page back as it was when it was left.
addEventListener("pageshow", () => {
  for (const form of document.forms) form.ariaBusy = null;
});

async function send(form, button) {
  const fields = new URLSearchParams(new FormData(form, button));
  if (!fields.has("next")) fields.set("next", location.pathname + location.search);
  try {
    // Not form.action: a field with that name would hide it.
    const address = form.getAttribute("action") ?? location.href;
    const response = await fetch(address, { method: "POST", body: fields, headers: { Accept: "application/json" } });
    if (response.redirected) return { text: "Nothing more can be changed here, because your login has ended. Copy your input, and load the page again." };
    if (response.ok) return await response.json();
    const page = new DOMParser().parseFromString(await response.text(), "text/html");
    return { text: page.querySelector("[role=alert]")?.textContent ?? `That has failed with the HTTP status ${response.status}.` };
  } catch {
    return { text: "It is not known whether that has worked: the console does not answer." };
  }
}

// The top of the page may be far away, or behind a dialog.
function showError(form, text) {
  form.append(notice);
  notice.textContent = text;
  notice.classList.add("bad");
  notice.hidden = false;
  notice.scrollIntoView({ block: "nearest" });
}

// The server has made the HTML, and has escaped what is in it.
function ask(html) {
  notice.hidden = true;
  document.getElementById("question")?.remove();
  document.body.insertAdjacentHTML("beforeend", html);
  const question = document.getElementById("question");
  question.popover = "auto";
  question.querySelector("a").addEventListener("click", (event) => {
    event.preventDefault();
    question.hidePopover();
  });
  question.showPopover();
}
