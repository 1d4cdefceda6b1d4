// The panels of checkd, syncd and the events. Each turns an answer of api.go into elements.

import { badge, clock, count, dayAndClock, detail, el, faults, figures, table } from "./dom.js";

export function services({ totals, problems, services: all = [], omitted }) {
  const rows = (service) => {
    const name = [
      el("b", service.name ?? service.id), " ", !service.up && badge("down"),
      detail(service.name ? `${service.id} · ${service.scheduler}` : service.scheduler), detail(service.error),
    ];
    return service.servers?.map((s, i) => [
      i === 0 && name,
      el("code", s.address),
      [badge(s.state), detail(s.cause), s.remedy && el("pre", ["# on this server", ...s.remedy].join("\n"))],
      `${s.weight} of ${s.configured_weight}`,
      count(s.connections),
    ]) ?? [[name, "none", "", "", ""]];
  };
  return [
    figures({
      "Services up": `${count(totals.services - totals.services_down)} of ${count(totals.services)}`,
      "Servers up": `${count(totals.servers_up)} of ${count(totals.servers)}`,
      ...totals.servers_standby && { "Standbys": count(totals.servers_standby) },
      "Down": count(totals.servers_down),
      "Drained": count(totals.servers_drained),
    }),
    faults(problems),
    table(["Service", "Real server", "State", "Weight", "Connections"], all.flatMap(rows)) || el("p.note", "No service matches."),
    omitted > 0 && el("p.note", `${count(omitted)} more; narrow the search to see them.`),
  ];
}

export function mirror({ synced, degraded, waiting, warnings, source, connections, peers }) {
  const comparison = (equal) => equal === null ? "not compared yet" : equal ? "equal" : badge("differs");
  const row = (p) => [
    [el("b", p.name), detail(p.addr)],
    [badge(p.state), detail(p.error), p.drift?.map(detail)],
    ...p.state === "silent" ? ["–", "–", "–"] : [count(p.connections), `${Math.round(p.lag_ms)} ms`, comparison(p.digest_equal)],
  ];
  return [
    figures({
      "In the mirror": count(connections.mirror),
      "This director's own": count(connections.owned),
      "Source": source,
      "State": badge(degraded ? "degraded" : synced ? "synced" : "waiting"),
    }),
    faults(degraded, waiting, warnings),
    table(["Peer", "State", "Connections", "Behind", "Table"], (peers ?? []).map(row)),
  ];
}

export function connections(all) {
  const row = (c) => [
    [el("code", c.client), detail(c.pe_data)],
    el("code", `${c.proto} ${c.virtual}`),
    el("code", c.dest),
    c.state,
    `${Math.round(c.expire_s)} s`,
    c.owned ? "this director" : "a peer",
  ];
  return [
    el("p.note", all.length ? `${all.length} listed at ${clock(Date.now())}; 'syncd conns' has no limit.` : "No connection matches."),
    table(["Client", "Service", "Real server", "State", "Expires", "Owner"], all.map(row)),
  ];
}

export function changes(all) {
  return el("ol", all.reverse().map((c) => el(c.trouble ? "li.trouble" : "li", el("time", dayAndClock(c.time)), el("span", c.text))));
}

// absence explains why syncd or checkd does not answer. state is what saru knows of the daemon.
export function absence(daemon, state, error) {
  const loss = { syncd: "connections are not mirrored", checkd: "real servers are not checked" }[daemon];
  if (state !== "gone") return el("p.note", error.message);
  return el("p.note.gone", badge("gone"), ` ${daemon} does not answer, so ${loss} on this director. Start it with `, el("code", `systemctl start ${daemon}`), ".");
}
