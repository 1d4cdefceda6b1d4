// Small graphs of rates: trafficView in traffic.go.

import { el } from "./dom.js";

const width = 100, height = 24;

function svg(tag, attributes, ...children) {
  const element = document.createElementNS("http://www.w3.org/2000/svg", tag);
  for (const [name, value] of Object.entries(attributes)) element.setAttribute(name, value);
  element.append(...children);
  return element;
}

const formatRate = (n) => n.toLocaleString("en", { notation: n < 1e5 ? "standard" : "compact", maximumFractionDigits: n < 10 ? 1 : 0 });

// rateCells returns a function that draws one director's rate and its history, or null if no
// director has that rate. All graphs of a column have the same scale, and begin at 0.
export function rateCells({ series, span_s }, share) {
  const column = series.filter((s) => s.share === share);
  if (!column.length) return null;
  const points = column.flatMap((s) => s.lines.flat());
  const top = Math.max(1, ...points.map(([, rate]) => rate));
  const span = Math.min(span_s, Math.max(60, ...points.map(([age]) => age))); // a young history fills the width
  const x = (age) => (width * (1 - age / span)).toFixed(1);
  const y = (rate) => (height - 1 - (height - 2) * rate / top).toFixed(1);
  const draw = (line) => {
    const path = line.map(([age, rate]) => `${x(age)},${y(rate)}`).join(" ");
    return [
      svg("polygon", { points: `${x(line[0][0])},${height} ${path} ${x(line.at(-1)[0])},${height}` }),
      svg("polyline", { points: path }),
    ];
  };
  return (director, colour) => {
    const own = column.find((s) => s.director === director);
    if (!own) return "–";
    const peak = Math.max(0, ...own.lines.flat().map(([, rate]) => rate));
    const title = svg("title", {}, `at most ${formatRate(peak)} a second in the last ${Math.round(span / 60)} min`);
    return el(`div.rate.${colour}`,
      el("span", own.current === null ? "–" : formatRate(own.current)),
      svg("svg", { viewBox: `0 0 ${width} ${height}`, preserveAspectRatio: "none", role: "img" }, title, ...own.lines.flatMap(draw)));
  };
}
