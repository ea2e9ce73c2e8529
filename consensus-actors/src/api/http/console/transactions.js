// The transactions that groups have not finished.

/** @import { Place, Transaction } from "./answers" */
import { post, request } from "./api.js";
import { verb } from "./dialog.js";
import { html, identified } from "./dom.js";
import {
  badge,
  card,
  count,
  duration,
  failure,
  filter,
  isFound,
  keyText,
  live,
  note,
  row,
  table,
} from "./parts.js";

const SHOWN_MAX = 30;

/** @param {Transaction} part */
function locksCell({ locks }) {
  if (!locks) return null;
  if (locks.count === null) return "the whole state";
  const hidden = locks.count - locks.keys.length;
  return row(locks.keys.map(keyText), hidden > 0 && `${count(hidden)} not shown`);
}

/**
 * Says what a group needs before it can finish its part of a transaction.
 * @param {Transaction} part
 */
function waitsFor(part) {
  if (part.state === "in_doubt") return `the decision of ${part.home}`;
  if (part.waits_for) return part.waits_for.join(", ");
  const answer = part.actual ? `decided ${part.actual}` : "has not answered";
  return `an operator: ${part.decision} was forced, and ${part.home} ${answer}`;
}

/**
 * @param {string} id
 * @param {"abort" | "commit"} decision
 * @param {Transaction} inDoubt
 */
function forceButton(id, decision, inDoubt) {
  return verb(
    `Force ${decision}`,
    `All groups in doubt about ${id} ${decision} it, and free their locks. ` +
      `If ${inDoubt.home} has decided otherwise, the transaction takes effect only in part. ` +
      "Do this only if that group is lost.",
    (reason) => post(["v1", "transactions", id, "resolve"], { decision, reason }),
    { needsReason: true },
  );
}

/** @param {string} id */
function forgetButton(id) {
  return verb(
    "Forget",
    `The record of the forced decision about ${id} is deleted. ` +
      "If the coordinator group decided otherwise, correct the affected states first.",
    () => post(["v1", "transactions", id, "forget"]),
  );
}

/**
 * @param {string} id
 * @param {Transaction[]} parts what each group reports about this transaction
 */
function transactionCard(id, parts) {
  const inDoubt = parts.find((part) => part.state === "in_doubt");
  const isOverridden = parts.some((part) => part.state === "overridden");
  const buttons = row(
    inDoubt && forceButton(id, "abort", inDoubt),
    inDoubt && forceButton(id, "commit", inDoubt),
    isOverridden && forgetButton(id),
  );
  const head = html("div", { class: "axis" }, html("h2", {}, html("code", {}, id)), buttons);

  parts.sort((a, b) => a.group.localeCompare(b.group, "en", { numeric: true }));
  const rows = parts.map((part) => [
    part.group,
    badge(part.state, part.state === "committed" ? "good" : "warn"),
    duration(part.age_ms),
    locksCell(part),
    waitsFor(part),
  ]);
  return card(null, head, table(["Group", "State", "Age", "Locks", "Waits for"], rows, ""));
}

/**
 * Shows the oldest transactions of which a part matches the filters, each with all its parts.
 * @param {Place} place
 * @param {{transactions: Transaction[], unlisted_regions?: number}} answer
 */
function transactionList(place, { transactions, unlisted_regions }) {
  const state = place.parameters.get("state") ?? "";
  const found = transactions
    .filter((part) => part.state.startsWith(state))
    .filter((part) => isFound(place, [part.id, part.group, part.home, part.locks?.keys]));
  found.sort((a, b) => b.age_ms - a.age_ms);
  const ids = [...new Set(found.map((part) => part.id))];
  const shownIds = ids.slice(0, SHOWN_MAX).sort();
  const cards = shownIds.map((id) => {
    const parts = transactions.filter((part) => part.id === id);
    return identified(id, transactionCard(id, parts));
  });
  const emptyText = transactions.length ? "No transaction matches." : "No transaction is waiting.";
  return [
    Boolean(unlisted_regions) &&
      failure(`Regions without a leader are not included: ${unlisted_regions}.`),
    ...cards,
    ids.length === 0 && card(null, note(emptyText)),
    ids.length > SHOWN_MAX && note(`These are the oldest of ${count(ids.length)}.`),
  ];
}

/** @param {Place} place */
export function transactionsView(place) {
  const states = {
    "": "All",
    in_doubt: "In doubt",
    committed: "Committed",
    overridden: "Overridden",
  };
  const load = () => request(["v1", "transactions"]);
  return [
    html("h1", {}, "Transactions"),
    note(
      "This list shows transactions that have been unfinished for more than a second. " +
        "They end by themselves once their groups have leaders.",
    ),
    row(
      filter(place, "state", "State", states),
      filter(place, "find", "Filter by id, group or key"),
    ),
    live(place.signal, 2000, load, (answer) => transactionList(place, answer)),
  ];
}
