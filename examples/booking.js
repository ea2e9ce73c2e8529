// The page of `booking.rs`. It reads the seats once, and then follows their events.

const notice = document.createElement("p");
const buttons = Array.from({ length: 24 }, (_, index) => {
  const button = document.createElement("button");
  button.onclick = async () => {
    const [method, step] = button.className === "Held" ? ["POST", "/payment"] : ["PUT", ""];
    const answer = await fetch(`${location.pathname}/seats/${index + 1}${step}`, { method });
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

/** @type {() => Promise<void>} */
async function follow() {
  try {
    const [seats, cursor] = await (await fetch(`${location.pathname}/seats`)).json();
    clear();
    seats.forEach(show);
    const events = new EventSource(`${location.pathname}/events?after=${cursor}`);
    events.onmessage = (event) => show(JSON.parse(event.data).value);
    events.addEventListener("deleted", clear);
    // The browser resumes a lost stream by itself. It gives up after an error status.
    events.onerror = () => events.readyState === EventSource.CLOSED && setTimeout(follow, 1000);
  } catch {
    setTimeout(follow, 1000);
  }
}

follow();
