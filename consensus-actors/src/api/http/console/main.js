// The frame of the page: navigation, signing in, and the choice of a view by the URL.

/** @import { Child } from "./dom.js" */
/** @import { Place } from "./answers" */
import { actorView } from "./actor.js";
import { Problem, poll, refresh, token } from "./api.js";
import { clusterView } from "./cluster.js";
import { html, update } from "./dom.js";
import { groupsView } from "./groups.js";
import { badge, card, failure, href, navLink, note } from "./parts.js";
import { sagasView } from "./sagas.js";
import { cluster, every, focus, readCluster } from "./state.js";
import { transactionsView } from "./transactions.js";

/** @type {Record<string, (place: Place) => Child[]>} */
const VIEWS = {
  Cluster: clusterView,
  Groups: groupsView,
  Actors: actorView,
  Sagas: sagasView,
  Transactions: transactionsView,
};

const header = html("header");
const banner = html("div", { class: "banner" });
const main = html("main", { tabindex: -1 });

/** Aborting it ends the polls and listeners of the open view. */
let view = new AbortController();

/** The role and the actors for which the view was made; empty while there is none. */
let shownFor = "";

/** Returns the first segment of the URL's fragment, which names the view. */
const section = () => location.hash.split(/[/?]/)[1] || "cluster";

const roleAndActors = () => [cluster.role, ...cluster.actors.map((actor) => actor.name)].join();

function signOut() {
  // The storage also has the commands that this user has sent.
  sessionStorage.clear();
  location.reload();
}

function showHeader() {
  const icon = html("img", { src: "/console/icon.svg", alt: "" });
  const title = html("strong", {}, icon, cluster.cluster || "Console");
  if (!shownFor) {
    update(header, title);
    return;
  }
  const tabs = Object.keys(VIEWS).map((name) => {
    const segment = name.toLowerCase();
    return navLink(name, href([segment]), segment === section());
  });
  update(
    header,
    title,
    html("nav", {}, tabs),
    note(`through node ${cluster.node}`),
    cluster.caller && badge(`${cluster.caller}: ${cluster.role}`),
    token.get() && html("a", { href: "#/", onclick: signOut }, "Sign out"),
  );
}

/** Ends the open view, and opens the one that the URL names. */
function showView() {
  shownFor = roleAndActors();
  view.abort();
  view = new AbortController();
  focus.group = "";
  document.querySelector("dialog")?.close();
  try {
    const url = new URL(location.hash.slice(1), location.origin);
    const path = url.pathname.split("/").slice(2).map(decodeURIComponent);
    const name = Object.keys(VIEWS).find((title) => title.toLowerCase() === section());
    if (!name) throw new Error("There is no such view. Choose one above.");
    document.title = [...path.slice(0, 1), name, cluster.cluster].join(" · ");
    const content = VIEWS[name]({ path, parameters: url.searchParams, signal: view.signal });
    main.replaceChildren(html("div", { class: "stack" }, content));
  } catch (error) {
    main.replaceChildren(failure(error));
  }
  showHeader();
}

/**
 * Returns when a token was entered.
 * @param {Problem} problem
 * @returns {Promise<void>}
 */
function signIn(problem) {
  view.abort();
  shownFor = "";
  showHeader();
  update(banner);
  return new Promise((resolve) => {
    const input = html("input", {
      type: "password",
      required: true,
      autocomplete: "off",
      pattern: "\\s*[!-~]+\\s*",
    });
    /** @param {Event} event */
    const onsubmit = (event) => {
      event.preventDefault();
      token.set(input.value.trim());
      refresh();
      resolve();
    };
    const command = html("code", {}, "tls token DIR NAME --role read");
    const wasRefused = token.get() || problem.status === 403;
    const content = card(
      "This node needs a token",
      note("An operator makes one with ", command, ". It is kept until you close this tab."),
      wasRefused && failure(problem),
      html("label", {}, "Token", input),
      html("button", { class: "primary" }, "Sign in"),
    );
    main.replaceChildren(html("form", { class: "narrow", onsubmit }, content));
    input.focus();
  });
}

/** Reads the cluster. Makes the view anew only if the role or the actors have changed. */
async function updatePage() {
  try {
    await readCluster();
  } catch (error) {
    const needsToken = error instanceof Problem && [401, 403].includes(error.status);
    if (needsToken) {
      await signIn(error);
    } else {
      const reason = error instanceof Error ? error.message : error;
      update(banner, failure(`This page is out of date: ${reason}. It keeps trying.`));
    }
    return;
  }
  update(banner);

  // A node that has just restarted has no actors yet.
  const hasRestarted = shownFor && cluster.actors.length === 0;
  if (roleAndActors() === shownFor || hasRestarted) {
    showHeader();
    return;
  }
  showView();
}

document.body.append(header, banner, main);
addEventListener("hashchange", () => {
  if (!shownFor) return;
  showView();
  main.focus();
  scrollTo(0, 0);
  if (focus.group) refresh();
});
poll(new AbortController().signal, every(1000), updatePage);
