// The page of the auction house. It reads its lists again every few seconds, and watches the lot
// that the address names after `#lot=`. Users' text goes only into text nodes.

export {};

/**
 * @typedef {object} Auction
 * @property {boolean} is_open
 * @property {number} closes_at
 * @property {{ bidder: string, cents: number } | null} best
 */
/** @typedef {[name: string, auction: Auction]} Lot */
/** @typedef {{ name: string, cents: number, reserved: number, bids: Lot[] }} Account */

const REFRESH_MS = 2_000;
const TIME_LIMIT_MS = 15_000;

/** @type {EventSource | undefined} */
let watch;

// Over HTTP/1.1, a browser opens at most six connections to a site, and each watch holds one. So only
// the tab that was used last has a watch. The others read their lots together with the lists.
const otherTabs = new BroadcastChannel("watch");

/** @param {string} id */
function element(id) {
  return /** @type {HTMLElement} */ (document.getElementById(id));
}

/**
 * Sends a request with the user's token. Throws the server's explanation if it fails.
 * @param {string} method
 * @param {string} path
 */
async function send(method, path) {
  const token = localStorage.getItem("token");
  const answer = await fetch(path, {
    method,
    headers: token ? { Authorization: `Bearer ${token}` } : {},
    signal: AbortSignal.timeout(TIME_LIMIT_MS),
  });
  if (answer.ok) return answer;
  if (answer.status === 401) localStorage.removeItem("token");
  // An error of the proxy is no problem document.
  const problem = await answer.json().catch(() => ({ detail: "the house cannot be reached" }));
  throw new Error(problem.detail);
}

/** @param {string} lot */
function pathOf(lot) {
  return `/lots/${encodeURIComponent(lot)}`;
}

function chosenLot() {
  return new URLSearchParams(location.hash.slice(1)).get("lot") ?? "";
}

/** @param {Auction} auction */
function describe({ is_open, closes_at, best }) {
  const price = best ? `${best.cents} cents by ${best.bidder}` : "no bid";
  const end = is_open ? `closes ${new Date(closes_at).toLocaleString()}` : "closed";
  return `${price}, ${end}`;
}

/**
 * @param {HTMLElement} list
 * @param {Lot[]} lots
 */
function showLots(list, lots) {
  const items = lots.map(([lot, auction]) => {
    const link = document.createElement("a");
    link.href = `#${new URLSearchParams({ lot })}`;
    link.textContent = lot;
    const item = document.createElement("li");
    item.append(link, `: ${describe(auction)}`);
    return item;
  });
  // Replacing an unchanged list would take the keyboard's focus from its links.
  const hasChanged = list.textContent !== items.map((item) => item.textContent).join("");
  if (hasChanged) list.replaceChildren(...items);
}

async function showAccount() {
  const token = localStorage.getItem("token");
  if (token) {
    const answer = await send("GET", "/me");
    /** @type {Account} */
    const { name, cents, reserved, bids } = await answer.json();
    element("wallet").textContent = `${name} has ${cents} cents, with ${reserved} in bids.`;
    // Setting the same text again would end a selection that the user is about to copy.
    if (element("token").textContent !== token) element("token").textContent = token;
    showLots(element("my-bids"), bids);
  }
  element("guest").hidden = Boolean(token);
  element("member").hidden = !token;
}

async function refresh() {
  await showAccount();
  const answer = await send("GET", "/lots");
  showLots(element("open-lots"), await answer.json());
  await readUnwatchedLot();
}

async function readUnwatchedLot() {
  const lot = chosenLot();
  if (watch || !lot) return;
  const answer = await send("GET", pathOf(lot));
  const auction = await answer.json();
  // A watch that has begun meanwhile may have shown a newer state.
  if (!watch) element("lot-state").textContent = describe(auction);
}

function stopWatching() {
  watch?.close();
  watch = undefined;
}

function showChosenLot() {
  const lot = chosenLot();
  element("lot").hidden = !lot;
  element("lot-name").textContent = lot;
  element("lot-state").textContent = "";
  watchChosenLot();
}

function watchChosenLot() {
  stopWatching();
  const lot = chosenLot();
  if (!lot) return;
  otherTabs.postMessage("stop watching");
  watch = new EventSource(`${pathOf(lot)}/watch`);
  watch.onmessage = (event) => {
    element("lot-state").textContent = describe(JSON.parse(event.data).reply);
  };
}

/**
 * Runs an action, and shows its error in `place`, or clears that.
 * @param {HTMLElement} place
 * @param {() => Promise<void>} action
 */
async function reportIn(place, action) {
  try {
    await action();
    place.textContent = "";
  } catch (error) {
    place.textContent = error instanceof Error ? error.message : String(error);
  }
}

/**
 * @param {string} formId
 * @param {(fields: Record<string, string>) => unknown} action
 */
function onSubmit(formId, action) {
  const form = /** @type {HTMLFormElement} */ (element(formId));
  form.onsubmit = (event) => {
    event.preventDefault();
    const fields = /** @type {Record<string, string>} */ (Object.fromEntries(new FormData(form)));
    reportIn(element("notice"), async () => {
      await action(fields);
      await refresh();
    });
  };
}

async function keepFresh() {
  await reportIn(element("outage"), refresh);
  // The browser resumes a broken stream by itself, but gives up after an error of the proxy.
  if (watch?.readyState === EventSource.CLOSED) watchChosenLot();
  setTimeout(keepFresh, REFRESH_MS);
}

onSubmit("sign-up", async ({ name }) => {
  const answer = await send("POST", `/users/${encodeURIComponent(name)}`);
  localStorage.setItem("token", await answer.text());
});
onSubmit("sign-in", ({ token }) => localStorage.setItem("token", token));
onSubmit("sign-out", () => localStorage.removeItem("token"));
onSubmit("sell", ({ lot, seconds }) => send("PUT", `${pathOf(lot)}?seconds=${seconds}`));
onSubmit("bid", ({ cents }) => send("POST", `${pathOf(chosenLot())}/bids?cents=${cents}`));
otherTabs.onmessage = stopWatching;
addEventListener("focus", watchChosenLot);
addEventListener("hashchange", showChosenLot);
showChosenLot();
keepFresh();
