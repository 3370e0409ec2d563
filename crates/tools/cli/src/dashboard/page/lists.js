// The list of nodes that need attention, the search by name, and the recent decisions.

import { KINDS, kindOf } from "./cluster.js";
import { ageOf, count, element, number, span } from "./text.js";

/** The initial number of rows, small enough to render within one frame during a zone failure. */
const ROWS = 20;
/** The rows added by each click on the button for more. */
const MORE_ROWS = 200;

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

const WEIGHT = new Map([...KINDS.keys()].map((kind, place) => [kind, place]));

/** Returns the nodes whose name contains `wanted`, or without it the unhealthy ones, worst and latest first. */
function pick(cluster, wanted, most) {
  const found = [];
  for (const node of cluster.nodes.values()) {
    if (wanted ? node.name.includes(wanted) : node.kind !== "alive" || node.ready !== "True") found.push(node);
  }
  if (!wanted) found.sort((a, b) => WEIGHT.get(a.kind) - WEIGHT.get(b.kind) || b.since - a.since);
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
    const shown = JSON.stringify(rows.map((node) => [node.name, node.zone, node.verdict, node.rule, node.kind, node.ready, node.silent]));
    if (shown === this.shown) return;
    this.shown = shown;
    replace(this.body, rows.map((node) => this.#row(node)));
  }

  #row(node) {
    // `since` is the age of the verdict, not of the suspicion or the silence.
    const isSuspect = node.kind === "suspected";
    const verdict = element("td", { textContent: isSuspect ? "Suspect" : node.silent ? "Silent to its peers" : `${node.verdict} (${node.rule})` });
    verdict.dataset.kind = node.kind;
    const cell = (content) => element("td", {}, content);
    return element("tr", {}, cell(link(node.name, this.open)), cell(node.zone), verdict, cell(isSuspect || node.silent ? "" : ageOf(node.since)), cell(node.ready || "never reported"));
  }
}

/** The recent decisions, newest first. */
export class Episodes {
  constructor(list, note, open) {
    Object.assign(this, { list, note, open });
  }

  show(cluster) {
    if (cluster.episodes === this.shown) return;
    this.shown = cluster.episodes;
    const by = cluster.head.name;
    this.note.textContent = this.shown.length > 0 ? `Made by ${by} since it started.` : `${by} has made no decisions since it started.`;
    replace(this.list, this.shown.map((episode) => this.#item(episode)));
  }

  #item(episode) {
    const { names, nodes, ended, endedAt } = episode;
    const item = element("li");
    item.dataset.kind = kindOf(episode.verdict, false);
    const some = ended > 0 && `ended for ${number(ended)} of them`;
    const end = ended === nodes ? `ended after ${span(endedAt - episode.first)}` : some;
    const what = `${nodes > 1 ? ` of ${number(nodes)} nodes` : ""} (${episode.rule})`;
    const more = nodes > names.length ? `and ${number(nodes - names.length)} more` : "";
    item.append(
      element("div", { className: "quiet" }, ageOf(episode.last), " ago"),
      element("div", {}, element("strong", { textContent: episode.verdict }), [what, episode.outcome, end].filter(Boolean).join("; ")),
      element("div", {}, ...names.map((name) => link(name, this.open)), more),
    );
    return item;
  }
}
