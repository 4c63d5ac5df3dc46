// Copies the key or the value of a record, or its link.

const SAID_MS = 2000;

// The page may have only a part of the text, and shows its escapes as characters. So this asks for the original.
async function textOf({ copy, copyLink }) {
  if (copyLink) return new URL(copyLink, location).href;
  const response = await fetch(copy, { redirect: "error" });
  if (!response.ok) throw new Error(response.statusText);
  return new TextDecoder("utf-8", { ignoreBOM: true }).decode(await response.arrayBuffer());
}

async function write(pendingText) {
  if (navigator.clipboard) {
    // Safari lets only the click itself write, so it gets the text as a promise.
    const blob = pendingText.then((text) => new Blob([text], { type: "text/plain" }));
    return navigator.clipboard.write([new ClipboardItem({ "text/plain": blob })]);
  }
  // Browsers have no navigator.clipboard for plain HTTP from another machine.
  const text = await pendingText;
  const fill = (event) => {
    event.clipboardData.setData("text/plain", text);
    event.preventDefault();
  };
  document.addEventListener("copy", fill);
  const isCopied = document.execCommand("copy");
  document.removeEventListener("copy", fill);
  if (!isCopied) throw new Error("the browser has refused to copy");
}

document.addEventListener("click", async ({ target }) => {
  if (!target.matches("[data-copy], [data-copy-link]")) return;
  const label = (target.dataset.label ??= target.textContent);
  target.ariaLive = "polite";
  target.textContent = await write(textOf(target.dataset)).then(() => "Copied", () => "Not copied");
  setTimeout(() => (target.textContent = label), SAID_MS);
});
