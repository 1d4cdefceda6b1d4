// Buttons that change the cluster. Each asks first.

import { ask } from "./api.js";
import { el } from "./dom.js";

const wording = ({ command, director, share }) => ({
  drain: {
    label: "Drain",
    title: `Drain ${director}`,
    effect: "Its clients of all shares move to the other directors. It stays drained until an undrain or a restart.",
    done: `${director} is drained.`,
  },
  undrain: {
    label: "Undrain",
    title: `Undrain ${director}`,
    effect: "It takes clients again, unless moves are frozen.",
    done: `${director} may take a share again.`,
  },
  freeze: {
    label: "Freeze planned moves",
    title: "Freeze planned moves",
    effect: "Drains, moves and new directors wait until an unfreeze. Clients may stay on a director that fails them. One that stops or is cut off is still replaced. In mode routed, routes still follow faults and drains.",
    done: "Planned moves are stopped.",
  },
  unfreeze: {
    label: "Unfreeze planned moves",
    title: "Unfreeze planned moves",
    effect: "Moves that have been waiting begin at once.",
    done: "Planned moves resume.",
  },
  move: {
    label: "Move here",
    title: `Move share ${share} to ${director}`,
    effect: `${director} takes the share's addresses and all their clients.`,
    done: `${director} has share ${share}.`,
  },
})[command];

export function commandButton(request) {
  const { label, title } = wording(request);
  const button = el("button", label);
  button.setAttribute("aria-label", title);
  button.dataset.request = JSON.stringify(request);
  return button;
}

function confirmed(request) {
  const { label, title, effect } = wording(request);
  const equivalent = ["saru", request.command, request.share, request.director].filter(Boolean).join(" ");
  for (const [id, text] of Object.entries({ question: `${title}?`, effect, equivalent, yes: label })) {
    document.getElementById(id).textContent = text;
  }
  const dialog = document.querySelector("dialog");
  dialog.returnValue = ""; // Escape would leave the last answer
  dialog.showModal();
  return new Promise((resolve) => { dialog.onclose = () => resolve(dialog.returnValue === "yes"); });
}

// perform asks, runs the command and shows its result. A failure stays until the next command.
export async function perform(request) {
  if (!await confirmed(request)) return;
  const { title, done } = wording(request);
  document.querySelectorAll("#results .bad").forEach((old) => old.remove());
  const result = el("p.plain", `${title} …`);
  document.getElementById("results").append(result);
  try {
    await ask("command", { method: "POST", body: JSON.stringify(request) });
    result.className = "good";
    result.textContent = done;
    setTimeout(() => result.remove(), 5000);
  } catch (error) {
    const close = el("button", "Close");
    close.onclick = () => result.remove();
    result.className = "bad";
    result.replaceChildren(`${title} failed. ${error.message}`, close);
  }
}
