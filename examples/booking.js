// The page of `booking.rs`. It reads the seats once, and then follows their events.

/**
 * How long a node may send nothing, in milliseconds. On an idle stream it sends `progress` events
 * more often.
 */
const SILENCE_MAX = 30_000;

const notice = document.createElement("p");
const buttons = Array.from({ length: 24 }, (_, index) => seatButton(index + 1));
document.body.append(...buttons, notice);

/**
 * Returns a button that holds a seat, or pays for it once it is held.
 * @param {number} seat
 */
function seatButton(seat) {
  const button = document.createElement("button");
  button.onclick = async () => {
    const isHeld = button.className === "Held";
    const seatUrl = `${location.pathname}/seats/${seat}`;
    const answer = await fetch(isHeld ? `${seatUrl}/payment` : seatUrl, {
      method: isHeld ? "POST" : "PUT",
      signal: AbortSignal.timeout(SILENCE_MAX),
    });
    const problem = answer.ok ? "" : await answer.json();
    // An error of the framework is an object, and a refusal to hold the seat is a string.
    notice.textContent = problem.detail ?? problem;
  };
  return button;
}

/** @param {[number, string]} change */
function show([seat, status]) {
  const button = buttons[seat - 1];
  if (!button) return;
  button.className = status;
  button.textContent = `${seat} ${status}`;
}

/** Shows all seats as free. */
function clear() {
  buttons.forEach((_, index) => show([index + 1, "Free"]));
}

/**
 * The browser resumes a broken stream by itself. But it gives up after an error status, and does
 * not notice a frozen node.
 * @param {EventSource} events
 */
function restartIfLost(events) {
  let timer = 0;
  /** @param {number} delay */
  const restartAfter = (delay) => {
    clearTimeout(timer);
    timer = setTimeout(() => {
      events.close();
      follow();
    }, delay);
  };
  restartAfter(SILENCE_MAX);
  for (const kind of ["message", "deleted", "progress"]) {
    events.addEventListener(kind, () => restartAfter(SILENCE_MAX));
  }
  events.onerror = () => {
    if (events.readyState === EventSource.CLOSED) restartAfter(1000);
  };
}

/** Reads the seats, and subscribes to the events that come after that reading. */
async function follow() {
  try {
    const answer = await fetch(`${location.pathname}/seats`, {
      signal: AbortSignal.timeout(SILENCE_MAX),
    });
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
