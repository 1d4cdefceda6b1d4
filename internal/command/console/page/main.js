// Keeps each panel up to date by itself, so that one slow daemon delays no other.

import { ask } from "./api.js";
import { cluster } from "./cluster.js";
import { perform } from "./commands.js";
import { el, update } from "./dom.js";
import { absence, changes, connections, mirror, services } from "./panels.js";

// stateByDaemon is what this director's saru last said of syncd and checkd.
let stateByDaemon = {};

function drawCluster(view) {
  stateByDaemon = view.directors[0].status.daemons ?? {};
  return cluster(view);
}

const panels = {
  cluster: { draw: drawCluster, everyMS: 1000 },
  changes: { draw: changes, everyMS: 2000 },
  mirror: { draw: mirror, daemon: "syncd", everyMS: 2000 },
  services: { draw: services, daemon: "checkd", everyMS: 2000, restFactor: 10 }, // a large table costs checkd time
  connections: { draw: connections }, // on request only: a search reads the whole mirror
};

// refresh draws a panel. An error replaces it: old figures must not pass for current ones.
async function refresh(name) {
  const panel = panels[name];
  const turn = panel.turn = Symbol();
  let isUnused = false;
  const content = await ask(`${name}?find=${encodeURIComponent(panel.find ?? "")}`).then(panel.draw).catch((error) => {
    isUnused = stateByDaemon[panel.daemon] === "not used";
    if (name !== "cluster") return absence(panel.daemon, stateByDaemon[panel.daemon], error);
    stateByDaemon = {};
    document.title = "no answer · saru";
    return el("section.verdict.bad", el("h2", "no answer"), el("p", error.message));
  });
  if (turn !== panel.turn) return;
  const element = document.getElementById(name);
  update(element, content);
  if (panel.daemon) element.closest("section").hidden = isUnused;
}

async function poll(name) {
  const { everyMS, restFactor = 0 } = panels[name];
  const start = performance.now();
  if (!document.hidden || name === "cluster") await refresh(name); // a hidden tab still shows its title
  setTimeout(poll, Math.max(everyMS, Math.min(30000, restFactor * (performance.now() - start))), name);
}

document.addEventListener("click", ({ target }) => {
  if (target.dataset.request) perform(JSON.parse(target.dataset.request));
});

for (const form of document.querySelectorAll("form[data-panel]")) {
  form.addEventListener("input", ({ target }) => target.value || form.requestSubmit());
  form.addEventListener("submit", (event) => {
    event.preventDefault();
    panels[form.dataset.panel].find = form.elements.find.value.trim();
    refresh(form.dataset.panel);
  });
}

// The cluster comes first, because it tells which daemons are in use.
await poll("cluster");
Object.keys(panels).filter((name) => name !== "cluster" && panels[name].everyMS).forEach(poll);
