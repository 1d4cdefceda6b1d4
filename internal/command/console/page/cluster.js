// The panel of saru: clusterView in api.go.

import { commandButton } from "./commands.js";
import { badge, clock, dayAndClock, detail, el, table, toneOf } from "./dom.js";
import { rateCells } from "./graph.js";

const colours = 6; // .c0 to .c5 in console.css
const levels = ["healthy", "degraded", "not served"];
const withoutCommands = ["unheard", "foreign"];

export function cluster(view) {
  const { cluster: name, time, verdict, problems, nodes, directors: [{ status }] } = view;
  const level = levels[verdict.level];
  const own = nodes[status.share.id].find((n) => n.name === status.node);
  document.title = `${name}: ${level} · saru`;
  return [
    el("header.top",
      el("div", el("h1", name), detail(`seen by ${own.short_name} at ${clock(time)} · saru ${status.version}`))),
    el(`section.verdict.${toneOf(level)}`,
      el("h2", level), el("p", verdict.summary),
      el("ul.problems", problems.map((p) => problem(p, time)))),
    status.shares.map((one, i) => shareCard(one, view, i === 0)),
    (status.frozen || status.shares.some((one) => one.share.buckets_total || one.share.mode !== "routed")) && el("p.freeze",
      status.frozen ? [badge("frozen"), "Planned moves are stopped."] : "To stop planned moves:",
      commandButton({ command: status.frozen ? "unfreeze" : "freeze" })),
  ];
}

function problem({ level, effect, cause, remedy, since }, now) {
  const line = (label, text) => text && el("p", el("span", label), el("span", text));
  return el(`li.${toneOf(levels[level])}`,
    el("h3", effect),
    line("Cause", cause),
    line("Remedy", remedy),
    line("Since", since && `${dayAndClock(since)}, ${age(since, now)}`));
}

function age(time, now) {
  const seconds = Math.max(0, Math.floor((new Date(now) - new Date(time)) / 1000));
  if (seconds < 120) return `${seconds} s ago`;
  return seconds < 7200 ? `${Math.floor(seconds / 60)} min ago` : `${Math.floor(seconds / 3600)} h ago`;
}

function shareCard({ share, members, why }, { nodes: nodesByShare, directors, activity, traffic }, isFirst) {
  const nodes = nodesByShare[share.id];
  const byName = nodes.filter((n) => n.name);
  const colourOf = (n) => n.name ? `c${byName.indexOf(n) % colours}` : "c5";
  const memberOf = (n) => members?.find((m) => m.name === n.name);
  const routed = share.mode === "routed";
  const packets = rateCells(traffic, share.id);
  const connections = isFirst && rateCells(traffic, 0); // IPVS counts them for all shares together
  const reportOf = (n) => directors.find((d) => d.name === n.name);
  const activityOf = (n) => activity[n.name || n.addr] ?? {};
  const weights = new Set(members?.filter((m) => m.state === "ready" && m.role !== "witness").map((m) => m.weight));
  const weightOf = (n) => weights.size > 1 && n.state === "ready" && `weight ${memberOf(n).weight}`;
  // The first columns are those of 'saru status'. One in which no director has a value is left out.
  const columns = Object.entries({
    "Director": (n) => [el(`b.member.${colourOf(n)}`, n.short_name || n.addr), " ", detail(n.name && n.addr)],
    "Role": (n) => [n.role ?? "–", " ", routed && n.name === share.owner && detail("owner")],
    "State": (n) => [badge(n.state, toneOf(n.state.split(",")[0])), " ", detail(n.why),
      isFirst && !n.missing && daemons(reportOf(n)), !n.missing && !n.witness && trackers(reportOf(n), share)],
    "Clients": (n) => !n.witness && n.percent && [n.percent, " ", !routed && detail([n.addresses, weightOf(n)].filter(Boolean).join(" · "))],
    "Connections": (n) => isFirst && activityOf(n).connections,
    "For": (n) => isFirst && activityOf(n).for,
    "Route": (n) => routed && !n.missing && route(n, reportOf(n), share),
    "Probes": (n) => !routed && !n.missing && probes(memberOf(n).clients),
    "Packets/s": (n) => packets?.(n.name, colourOf(n)),
    "Connections/s": (n) => connections && connections(n.name, colourOf(n)),
  }).filter(([, cell]) => nodes.some(cell));
  const rows = nodes.map((n) => [...columns.map(([, cell]) => cell(n) || "–"), actions(n, share)]);
  // A routed share has no buckets. Its bar shows the packets, or else the directors that would get them.
  const rateOf = (n) => memberOf(n)?.route?.packets_per_second ?? 0;
  const best = ["preferred", "last resort"].find((kind) => nodes.some((n) => n.route === kind));
  // In mode spread the bar shows the next hops, or without those the virtual IPs.
  const dealt = share.spread?.addresses.filter((a, _, all) => a.next_hop || !all.some((b) => b.next_hop));
  const partOf = (n) => {
    if (dealt) return dealt.filter((a) => a.director === n.name).length;
    if (!routed) return memberOf(n)?.buckets ?? 0;
    return nodes.some(rateOf) ? rateOf(n) : Number(!!best && n.route === best);
  };
  const facts = [share.interface, `mode ${share.mode}`, share.using && `using ${share.using}`, share.pinned && `pinned to ${share.pinned}`,
    share.failback_waiting && `the failback to ${share.failback_waiting} is waiting`];
  return el("section.card.share",
    el("header",
      el("h2", (Object.keys(nodesByShare).length > 1 || !share.addresses?.length) && `Share ${share.id} `, el("code", share.addresses?.join(", "))),
      detail(members ? facts.filter(Boolean).join(" · ") : why)),
    bar(byName.map((n) => ({ colour: colourOf(n), name: n.short_name, percent: n.percent, buckets: partOf(n) })), routed ? (byName.some(partOf) ? 0 : 1) : dealt?.length ?? share.buckets_total),
    table([...columns.map(([title]) => title), ""], rows));
}

// daemons marks a director whose syncd or checkd is gone, or which does not answer the console.
function daemons(report) {
  if (!report?.status) return detail(report?.troubles[0]);
  return ["syncd", "checkd"].map((name) => report.status.daemons?.[name] === "gone" && el("small", badge(`${name} gone`, "bad")));
}

// trackers lists a director's trackers that concern the share.
function trackers(report, share) {
  const tones = { passing: "good", failing: "bad" };
  return (report?.status?.trackers ?? [])
    .filter((t) => !t.shares || t.shares.includes(share.id))
    .map((t) => el("small", badge(`${t.name} ${t.state}`, tones[t.state] ?? "plain")));
}

// route shows which route a director announces, and for how long that would outlive its saru.
function route({ route: kind }, report, share) {
  const own = report?.status?.shares.find((one) => one.share.id === share.id)?.share.route;
  if (!kind || kind === "-") return null;
  return [badge(kind, kind === "preferred" ? "good" : "plain"), " ",
    detail(own?.preferred && `lifetime ${Math.ceil(own.lifetime_left_ms / 1000)} s`), detail(own?.probe && `own probes ${own.probe}`)];
}

function probes({ view, by, fails }) {
  return by?.length > 0 && badge(view, fails ? "bad" : toneOf(view));
}

function actions({ name: director, witness, missing, state }, share) {
  if (witness || missing || withoutCommands.includes(state)) return "";
  const movable = (share.mode === "single" || share.prefer) && state === "ready" && share.owner !== director;
  return el("div.actions", // laid out from the right, so the first button keeps its place
    commandButton({ command: state.startsWith("drain") ? "undrain" : "drain", director }),
    movable && commandButton({ command: "move", share: share.id, director }));
}

function bar(parts, total) {
  const draw = ({ colour, name, percent, buckets }) => {
    const span = el(`span.${colour}`, percent ? `${name} · ${percent}` : name);
    span.style.flexGrow = buckets;
    return buckets > 0 && span;
  };
  return el("div.bar", parts.map(draw),
    draw({ colour: "unserved", name: "no director", buckets: parts.reduce((left, p) => left - p.buckets, total) }));
}
