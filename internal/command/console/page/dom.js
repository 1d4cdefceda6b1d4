// Builds and updates elements. A string always becomes a text node, never markup.

const present = (children) => children.flat(Infinity).filter((child) => child || child === 0);

// el("td.number", "7") returns <td class="number">7</td>. Empty children are left out.
export function el(selector, ...children) {
  const [tag, ...classes] = selector.split(".");
  const element = document.createElement(tag);
  element.classList.add(...classes);
  element.append(...present(children));
  return element;
}

// update gives parent these children. It keeps the nodes that it can, so that focus,
// selection and scrolling survive.
export function update(parent, ...children) {
  const fresh = present(children);
  fresh.forEach((node, i) => {
    const old = parent.childNodes[i];
    if (!old) parent.append(node);
    else if (old.nodeName !== node.nodeName) old.replaceWith(node);
    else if (!old.isEqualNode(node)) copy(old, node);
  });
  while (parent.childNodes.length > fresh.length) parent.lastChild.remove();
}

function copy(old, node) {
  if (node instanceof Text) {
    old.data = node.data;
    return;
  }
  for (const name of old.getAttributeNames()) {
    if (!node.hasAttribute(name)) old.removeAttribute(name);
  }
  for (const { name, value } of node.attributes) {
    if (name === "style") old.style.cssText = value; // the policy forbids the attribute
    else old.setAttribute(name, value);
  }
  update(old, ...node.childNodes);
}

// table labels each cell with its column, for screens too narrow for the head.
export function table(columns, rows) {
  const cell = (content, i) => {
    const td = el("td", content);
    td.dataset.label = columns[i];
    return td;
  };
  return rows.length > 0 && el("table",
    el("thead", el("tr", columns.map((name) => el("th", name)))),
    el("tbody", rows.map((row) => el("tr", row.map(cell)))));
}

const tones = {
  good: ["healthy", "ready", "up", "answered", "reached", "synced"],
  warn: ["degraded", "draining", "drained", "joining", "pulling", "waiting", "leaving", "frozen", "differs", "sometimes answered"],
  bad: ["not served", "unreachable", "stopped", "never heard", "rejected", "gone", "unheard", "foreign", "fenced", "down", "silent", "not answered", "refused",
    "answered by no real server"],
};

export const toneOf = (state) => Object.keys(tones).find((tone) => tones[tone].includes(state)) ?? "plain";
export const badge = (state, tone = toneOf(state)) => el(`span.badge.${tone}`, state);
export const detail = (text) => text && el("small", text);
export const count = (n) => n.toLocaleString("en");
export const clock = (time) => new Date(time).toLocaleTimeString("en-GB");
export const dayAndClock = (time) => `${new Date(time).toLocaleDateString("en-GB", { day: "numeric", month: "short" })} ${clock(time)}`;
export const faults = (...texts) => el("ul.faults", present(texts).map((text) => el("li", text)));
export const figures = (all) =>
  el("dl", Object.entries(all).map(([name, value]) => el("div", el("dt", name), el("dd", value))));
