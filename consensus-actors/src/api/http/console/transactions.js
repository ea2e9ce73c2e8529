// The transactions that groups have not finished.

/** @import { Place, Transaction } from "./answers" */
import { post, request } from "./api.js";
import { html, identified } from "./dom.js";
import { badge, card, count, duration, failure, filter, isFound, keyText, live, note, row, table, verb } from "./parts.js";

const SHOWN_MAX = 30;

/** @param {Transaction} it */
function cells(it) {
  const more = (it.locks?.count ?? 0) - (it.locks?.keys.length ?? 0);
  const locks = it.locks && (it.locks.count === null ? "the whole state" : row(it.locks.keys.map(keyText), more > 0 && `${count(more)} not shown`));
  const forced = `an operator: ${it.decision} was forced, and ${it.home} ${it.actual ? `decided ${it.actual}` : "has not answered"}`;
  return [it.group, badge(it.state, it.state === "committed" ? "good" : "warn"), duration(it.age_ms), locks,
    it.state === "in_doubt" ? `the decision of ${it.home}` : it.waits_for?.join(", ") ?? forced];
}

/** @param {string} id @param {Transaction[]} groups */
function transaction(id, groups) {
  const [path, inDoubt] = [["v1", "transactions", id], groups.find((it) => it.state === "in_doubt")];
  const resolve = (/** @type {string} */ decision) => inDoubt && verb(`Force ${decision}`,
    `All groups in doubt about ${id} ${decision} it, and free their locks. If ${inDoubt.home} has decided otherwise, the transaction takes effect ` +
    "only in part. Do this only if that group is lost.", (reason) => post([...path, "resolve"], { decision, reason }), { needsReason: true });
  const forget = groups.some((it) => it.state === "overridden") &&
    verb("Forget", `The record of the forced decision about ${id} is deleted. Correct the states first if the two differ.`, () => post([...path, "forget"]));
  return card(null, html("div", { class: "axis" }, html("h2", {}, html("code", {}, id)), row(resolve("abort"), resolve("commit"), forget)),
    table(["Group", "State", "Age", "Locks", "Waits for"], groups.sort((a, b) => a.group.localeCompare(b.group, "en", { numeric: true })).map(cells), ""));
}

/** @param {Place} place */
export function transactionsView(place) {
  /** @param {{transactions: Transaction[], unlisted_regions?: number}} list */
  const render = ({ transactions, unlisted_regions }) => {
    const found = transactions.filter((it) => it.state.startsWith(place.parameters.get("state") ?? "") && isFound(place, [it.id, it.group, it.home, it.locks?.keys]));
    const ids = [...new Set(found.sort((a, b) => b.age_ms - a.age_ms).map((it) => it.id))];
    return [Boolean(unlisted_regions) && failure(`The list lacks regions without a leader: ${unlisted_regions}.`),
      ...ids.slice(0, SHOWN_MAX).sort().map((id) => identified(id, transaction(id, transactions.filter((it) => it.id === id)))),
      !ids.length && card(null, note(transactions.length ? "No transaction matches." : "No transaction is waiting.")),
      ids.length > SHOWN_MAX && note(`These are the oldest of ${count(ids.length)}.`)];
  };
  return [
    html("h1", {}, "Transactions"), note("Those that are unfinished after a second. They end by themselves once their groups have leaders."),
    row(filter(place, "state", "State", { "": "All", in_doubt: "In doubt", committed: "Committed", overridden: "Overridden" }), filter(place, "find", "Filter by id, group or key")),
    live(place.signal, 2000, () => request(["v1", "transactions"]), render),
  ];
}
