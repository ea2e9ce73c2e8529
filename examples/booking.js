// The page of `booking.rs`. It reads the seats once, and then follows their events.

/** How long a node may send nothing, in milliseconds. On an idle stream it sends `progress` events more often. */
const SILENCE_MAX = 30_000;

const notice = document.createElement("p");
const buttons = Array.from({ length: 24 }, (_, index) => {
  const button = document.createElement("button");
  button.onclick = async () => {
    const [method, step] = button.className === "Held" ? ["POST", "/payment"] : ["PUT", ""];
    const answer = await fetch(`${location.pathname}/seats/${index + 1}${step}`, { method, signal: AbortSignal.timeout(SILENCE_MAX) });
    const problem = answer.ok ? "" : await answer.json();
    notice.textContent = problem.detail ?? problem;
  };
  return button;
});
document.body.append(...buttons, notice);

/** @type {(change: [number, string]) => void} */
function show([seat, status]) {
  Object.assign(buttons[seat - 1] ?? {}, { className: status, textContent: `${seat} ${status}` });
}

/** @type {() => void} */
function clear() {
  buttons.forEach((_, index) => show([index + 1, "Free"]));
}

/**
 * The browser resumes a broken stream by itself. But it gives up after an error status, and does not notice a frozen node.
 * @type {(events: EventSource) => void}
 */
function restartIfLost(events) {
  let timer = 0;
  const restartAfter = (/** @type {number} */ delay) => {
    clearTimeout(timer);
    timer = setTimeout(() => {
      events.close();
      follow();
    }, delay);
  };
  restartAfter(SILENCE_MAX);
  for (const kind of ["message", "deleted", "progress"]) events.addEventListener(kind, () => restartAfter(SILENCE_MAX));
  events.onerror = () => events.readyState === EventSource.CLOSED && restartAfter(1000);
}

/** @type {() => Promise<void>} */
async function follow() {
  try {
    const answer = await fetch(`${location.pathname}/seats`, { signal: AbortSignal.timeout(SILENCE_MAX) });
    const [seats, cursor] = await answer.json();
    clear();
    seats.forEach(show);
    const events = new EventSource(`${location.pathname}/events?after=${cursor}`);
    events.onmessage = (event) => show(JSON.parse(event.data).value);
    events.addEventListener("deleted", clear);
    restartIfLost(events);
  } catch {
    setTimeout(follow, 1000);
  }
}

follow();
