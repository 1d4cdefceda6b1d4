// The panel of saru: api.Cluster in internal/saru/api.

import { commandButton } from "./commands.js";
import { badge, clock, count, detail, el, faults, table, toneOf } from "./dom.js";

const colours = 6; // .c0 to .c5 in console.css
const absent = ["unreachable", "unheard", "foreign", "left"];

export function cluster({ cluster: name, directors }) {
  const [{ status, summary }] = directors;
  const health = directors[0].health === "healthy" && directors.some((d) => d.health !== "healthy")
    ? "degraded" : directors[0].health;
  document.title = `${name}: ${health} · saru`;
  return [
    el("header.top",
      el("div", el("h1", name), detail(`seen by ${status.node} at ${clock(Date.now())} · saru ${status.version}`)),
      el("div.actions", status.frozen && badge("frozen")),
      commandButton({ command: status.frozen ? "unfreeze" : "freeze" })),
    el(`section.verdict.${toneOf(health)}`, el("h2", health), el("p", summary), faults(troubles(directors))),
    status.shares.map((one) => shareCard(one, directors)),
  ];
}

// troubles lists each fault once, with the directors that report it.
function troubles(directors) {
  const reporters = new Map();
  for (const d of directors) {
    for (const text of d.troubles) reporters.set(text, [...reporters.get(text) ?? [], d]);
  }
  return [...reporters].map(([text, all]) => all[0].status ? `${all.map((d) => d.name).join(", ")}: ${text}` : text);
}

function shareCard({ share, master, members, why }, directors) {
  const sorted = [...members ?? []].sort((a, b) => a.name.localeCompare(b.name, "en", { numeric: true }));
  const rows = sorted.map((m, i) => {
    const own = directors.find((d) => d.name === m.name)?.status?.shares.find((s) => s.share.id === share.id);
    const notes = [m.addr, share.mode === "single" ? m.name === share.owner && "owner" : m.name === master && "master",
      m.role === "witness" && m.role];
    return [
      [el(`b.member.c${i % colours}`, m.name), detail(notes.filter(Boolean).join(" · "))],
      [badge(m.state), detail(m.why)],
      [m.buckets, detail(`weight ${m.weight}`)],
      probes(m.clients),
      own?.share.lease_left_ms > 0
        ? [`${Math.round(own.share.lease_left_ms)} ms left`, detail(`of ${own.share.lease_ms} ms`)] : "–",
      own ? count(own.filter.accepted_packets) : "–",
      actions(m, share),
    ];
  });
  const facts = [share.interface, `mode ${share.mode}`, share.using && `using ${share.using}`,
    share.pinned && `pinned to ${share.pinned}`, share.mode !== "single" && `by ${share.sense}`];
  return el("section.card.share",
    el("header",
      el("h2", `Share ${share.id} `, el("code", share.addresses?.join(", "))),
      detail(members ? facts.filter(Boolean).join(" · ") : why)),
    bar(sorted, share.buckets_total),
    table(["Director", "State", "Buckets", "Clients' probes", "Lease", "Packets", ""], rows));
}

function probes({ view, by, fails, causes }) {
  if (!by?.length) return "–";
  return [badge(view, fails ? "bad" : toneOf(view)), detail(`from ${by.join(", ")}`), causes?.map(detail)];
}

function actions({ name: director, role, state }, share) {
  if (role === "witness" || absent.includes(state)) return "";
  const movable = share.mode === "single" && state === "ready" && share.owner !== director;
  return el("div.actions", // laid out from the right, so the first button keeps its place
    commandButton({ command: state === "draining" ? "undrain" : "drain", director }),
    movable && commandButton({ command: "move", share: share.id, director }));
}

function bar(members, total) {
  const part = (colour, name, buckets) => {
    const span = el(`span.${colour}`, `${name} · ${Math.round(100 * buckets / total)}%`);
    span.style.flexGrow = buckets;
    return buckets > 0 && span;
  };
  return el("div.bar",
    members.map((m, i) => part(`c${i % colours}`, m.name, m.buckets)),
    part("unserved", "no acceptor", members.reduce((left, m) => left - m.buckets, total)));
}
