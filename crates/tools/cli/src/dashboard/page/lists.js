// The failed nodes in the banner, the nodes that need attention, the search by name, and the recent incidents.

import { KINDS } from "./cluster.js";
import { ageOf, causeOf, count, element, label, number, span } from "./text.js";

/** The initial number of rows, small enough to render within one frame during a zone failure. */
const ROWS = 20;
/** The rows added by each click on the button for more. */
const MORE_ROWS = 200;
/** The names in the banner, which must fit the first screen. Each of its lines has at least one. */
const NAMED_MAX = 6;

/** Replaces the children of `parent`, and keeps the keyboard focus on the same node. */
function replace(parent, children) {
  const focused = parent.contains(document.activeElement) ? document.activeElement.dataset.node : undefined;
  parent.replaceChildren(...children);
  if (focused === undefined) return;
  const same = [...parent.querySelectorAll("button")].find((button) => button.dataset.node === focused);
  same?.focus({ preventScroll: true });
}

function link(name, open) {
  const button = element("button", { type: "button", textContent: name });
  button.dataset.node = name;
  button.addEventListener("click", () => open(name, button));
  return button;
}

/** The banner's lines: the nodes that are down by what was done about them, or else the latest recovery. */
export class DownNodes {
  constructor(list, open) {
    Object.assign(this, { list, open });
  }

  show(cluster) {
    const groups = new Map();
    for (const { name, account } of cluster.down()) {
      if (!groups.has(account.summary)) groups.set(account.summary, []);
      groups.get(account.summary).push(name);
    }
    const most = Math.max(1, Math.floor(NAMED_MAX / groups.size));
    const lines = [...groups].map(([text, names]) => [names.slice(0, most), names.length, text]);
    const ended = groups.size === 0 && cluster.hasAccounts && cluster.episodes.find((it) => it.ended === it.nodes);
    if (ended) lines.push([ended.names.slice(0, NAMED_MAX), ended.nodes, `${ended.outcome}; ${progress(ended)}`]);
    const costly = cluster.down().filter(({ account }) => account.cost?.lost_services > 0);
    const services = [...new Set(costly.flatMap(({ account }) => account.cost.lost_service_names))];
    const others = services.length > 3 || costly.some(({ account }) => account.cost.lost_services > 3) ? " and others" : "";
    if (costly.length > 0) lines.unshift([[costly[0].name], costly.length, `no endpoint was left for ${services.slice(0, 3).join(", ")}${others}`]);
    if (JSON.stringify(lines) === this.shown) return;
    this.shown = JSON.stringify(lines);
    replace(this.list, lines.map(([names, all, text]) => element("li", {}, ...links(names, all, this.open), `: ${text}.`)));
  }
}

/** Lists `names`, which are the first of `all`. */
function links(names, all, open) {
  const parts = names.flatMap((name) => [", ", link(name, open)]).slice(1);
  return all > names.length ? [...parts, ` and ${number(all - names.length)} more`] : parts;
}

const WEIGHT = new Map([...KINDS.keys()].map((kind, place) => [kind, place]));

/** Returns the nodes whose name contains `wanted`, or without it the unhealthy ones, worst and latest first. */
function pick(cluster, wanted, most) {
  const found = [];
  for (const node of cluster.nodes.values()) {
    if (wanted ? node.name.includes(wanted) : node.kind !== "alive" || node.ready !== "True") found.push(node);
  }
  if (!wanted) found.sort((a, b) => WEIGHT.get(a.kind) - WEIGHT.get(b.kind) || (a.ready === "True") - (b.ready === "True") || b.since - a.since);
  return { rows: found.slice(0, most), all: found.length };
}

export class NodeList {
  most = ROWS;

  constructor({ body, note, more, search }, open) {
    Object.assign(this, { body, note, more, search, open });
    more.addEventListener("click", () => {
      this.most += MORE_ROWS;
      this.show(this.cluster);
    });
    search.addEventListener("input", () => this.show(this.cluster));
  }

  show(cluster) {
    this.cluster = cluster;
    const wanted = this.search.value.trim().toLowerCase();
    const { rows, all } = pick(cluster, wanted, this.most);
    const more = all > rows.length ? `; the first ${number(rows.length)} are shown` : "";
    const what = wanted ? `${count(all, "node")} with “${wanted}” in the name` : all === 0 ? "None." : count(all, "node");
    const note = `${what}${more}`;
    if (this.note.textContent !== note) this.note.textContent = note;
    this.more.hidden = all <= rows.length;
    // Unchanged rows are not rebuilt, because that would clear the user's selection.
    const shown = JSON.stringify(rows.map((node) => [node.name, node.zone, node.verdict, node.rule, node.kind, node.ready, node.account]));
    if (shown === this.shown) return;
    this.shown = shown;
    replace(this.body, rows.map((node) => this.#row(node)));
  }

  #row(node) {
    const { account, began } = node;
    const name = label(node, this.cluster.hasAccounts);
    const isReported = name === node.verdict;
    const verdict = element("td", {}, isReported ? `${name} (${node.rule})` : name, element("div", { className: "quiet" }, [account?.summary, account?.cost_summary].filter(Boolean).join("; ")));
    verdict.dataset.kind = node.kind;
    // The age of a verdict is not that of a failure.
    const since = began ?? (isReported && account?.health !== "down" ? node.since : null);
    const cell = (content) => element("td", {}, content);
    return element("tr", {}, cell(link(node.name, this.open)), cell(node.zone), verdict, cell(causeOf(account)), cell(since === null ? "" : ageOf(since)), cell(node.ready || "never reported"));
  }
}

/** Says whether an episode has ended. */
function progress({ nodes, ended, first_ms_ago: first, ended_ms_ago: last }) {
  if (ended < nodes) return ended > 0 ? `ended for ${number(ended)} of them` : "open";
  return last === null ? "ended, duration not measured" : `ended after ${span(first - last)}`;
}

/** The recent incidents, newest first. */
export class Episodes {
  constructor(list, note, open) {
    Object.assign(this, { list, note, open });
  }

  show(cluster) {
    if (cluster.episodes === this.shown) return;
    this.shown = cluster.episodes;
    const isKnown = cluster.head.leads && cluster.hasAccounts;
    this.note.textContent = this.shown.length > 0 ? "" : isKnown ? "None in the last few minutes." : "Not known.";
    replace(this.list, this.shown.map((episode) => this.#item(episode)));
  }

  #item(episode) {
    const { names, nodes, ended, cause, outcome } = episode;
    const item = element("li");
    item.dataset.kind = ended === nodes ? "alive" : "down";
    const what = [nodes > 1 && `${number(nodes)} nodes`, cause && `cause: ${cause}`].filter(Boolean).join(", ");
    item.append(
      element("div", { className: "quiet" }, "Began ", ageOf(episode.first), " ago"),
      element("div", {}, element("strong", { textContent: episode.verdict || "Down" }), [what && ` (${what})`, outcome && `; ${outcome}`, `; ${progress(episode)}`].filter(Boolean).join("")),
      element("div", {}, episode.cost ? `Cost: ${episode.cost}` : ""),
      element("div", {}, ...links(names, nodes, this.open)),
    );
    return item;
  }
}
