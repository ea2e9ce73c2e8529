// The frame of the page: navigation, signing in, and the choice of a view by the URL.

/** @import { Child } from "./dom.js" */
/** @import { Place } from "./answers" */
import { actorView } from "./actor.js";
import { Problem, poll, refresh, token } from "./api.js";
import { clusterView } from "./cluster.js";
import { html, update } from "./dom.js";
import { groupsView } from "./groups.js";
import { badge, card, failure, href, note } from "./parts.js";
import { sagasView } from "./sagas.js";
import { cluster, every, focus, readCluster } from "./state.js";
import { transactionsView } from "./transactions.js";

/** @type {Record<string, (place: Place) => Child[]>} */
const VIEWS = { Cluster: clusterView, Groups: groupsView, Actors: actorView, Sagas: sagasView, Transactions: transactionsView };

const [header, banner, main] = [html("header"), html("div", { class: "banner" }), html("main", { tabindex: -1 })];
let view = new AbortController();

/** The role and the actors for which the view was made; empty while there is none. */
let shownFor = "";

const section = () => location.hash.split(/[/?]/)[1] || "cluster";

function showHeader() {
  const signOut = () => {
    token.set("");
    location.reload();
  };
  const tab = (/** @type {string} */ name) =>
    html("a", { href: href([name.toLowerCase()]), "aria-current": name.toLowerCase() === section() && "page" }, name);
  update(header, html("strong", {}, html("img", { src: "/console/icon.svg", alt: "" }), cluster.cluster || "Console"), shownFor && [
    html("nav", {}, Object.keys(VIEWS).map(tab)), note(`through node ${cluster.node}`),
    cluster.caller && badge(`${cluster.caller}: ${cluster.role}`), token.get() && html("a", { href: "#/", onclick: signOut }, "Sign out")]);
}

function showView() {
  view.abort();
  view = new AbortController();
  focus.group = "";
  document.querySelector("dialog")?.close();
  try {
    const url = new URL(location.hash.slice(1), location.origin);
    const path = url.pathname.split("/").slice(2).map(decodeURIComponent);
    const name = Object.keys(VIEWS).find((it) => it.toLowerCase() === section());
    if (!name) throw new Error("There is no such view. Choose one above.");
    document.title = [...path.slice(0, 1), name, cluster.cluster].join(" · ");
    main.replaceChildren(html("div", { class: "stack" }, VIEWS[name]({ path, parameters: url.searchParams, signal: view.signal })));
  } catch (error) {
    main.replaceChildren(failure(error));
  }
  showHeader();
}

/** Returns when a token was entered. @param {Problem} problem @returns {Promise<void>} */
function signIn(problem) {
  view.abort();
  shownFor = "";
  showHeader();
  update(banner);
  return new Promise((resolve) => {
    const input = html("input", { type: "password", required: true, autocomplete: "off", pattern: "\\s*[!-~]+\\s*" });
    const onsubmit = (/** @type {Event} */ event) => {
      event.preventDefault();
      token.set(input.value.trim());
      refresh();
      resolve();
    };
    main.replaceChildren(html("form", { class: "narrow", onsubmit }, card("This node needs a token",
      note("An operator makes one with ", html("code", {}, "tls token DIR NAME --role read"), ". It is kept until you close this tab."),
      (token.get() || problem.status === 403) && failure(problem), html("label", {}, "Token", input), html("button", { class: "primary" }, "Sign in"))));
    input.focus();
  });
}

document.body.append(header, banner, main);
addEventListener("hashchange", () => {
  if (!shownFor) return;
  showView();
  main.focus();
  scrollTo(0, 0);
  if (focus.group) refresh();
});
poll(new AbortController().signal, every(1000), async () => {
  try {
    await readCluster();
  } catch (error) {
    if (error instanceof Problem && [401, 403].includes(error.status)) return signIn(error);
    return update(banner, failure(`This page is out of date: ${error instanceof Error ? error.message : error}. It keeps trying.`));
  }
  update(banner);
  const wanted = [cluster.role, ...cluster.actors.map((it) => it.name)].join();
  // A node that has just restarted has no actors yet.
  if (wanted === shownFor || (shownFor && !cluster.actors.length)) return showHeader();
  shownFor = wanted;
  showView();
});
