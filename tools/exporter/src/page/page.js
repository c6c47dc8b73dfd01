// SPDX-License-Identifier: GPL-2.0-only
// Fetches the page once a second while it is visible, and marks it as stale when that fails.

const INTERVAL_MS = 1000;
const STALE_MS = 6000;
const TIMEOUT_MS = 10000;

const banner = /** @type {HTMLElement} */ (document.getElementById("stale"));
const clock = /** @type {HTMLElement} */ (document.getElementById("updated"));
let updated = new Date();
let title = document.title;

/** @returns {Promise<void>} */
async function update() {
  const response = await fetch(".", { signal: AbortSignal.timeout(TIMEOUT_MS) });
  const page = new DOMParser().parseFromString(await response.text(), "text/html");
  for (const old of document.querySelectorAll(".live")) {
    const fresh = page.getElementById(old.id);
    // An error, or the login page of a proxy.
    if (!fresh) return;
    // An unchanged part keeps the reader's selection.
    if (!fresh.isEqualNode(old)) old.replaceWith(fresh);
  }
  [updated, title] = [new Date(), page.title];
}

/** @returns {void} */
function showAge() {
  const isLive = Date.now() - updated.getTime() < STALE_MS;
  const warning = `Stale data: no update from the exporter since ${updated.toLocaleString()}.`;
  if (banner.hidden) banner.textContent = warning;
  banner.hidden = isLive;
  clock.textContent = `${isLive ? "Live" : "Stale"} · ${updated.toLocaleTimeString()}`;
  document.title = isLive ? title : `Stale · ${title}`;
}

/** @returns {Promise<void>} */
async function poll() {
  // The banner reports failures.
  if (!document.hidden) await update().catch(() => {});
  showAge();
  setTimeout(poll, INTERVAL_MS);
}

showAge();
setInterval(showAge, INTERVAL_MS);
setTimeout(poll, INTERVAL_MS);
