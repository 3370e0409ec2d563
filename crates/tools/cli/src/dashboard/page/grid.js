// The grid of nodes by zone, drawn on a canvas because updating thousands of elements would drop
// frames. For the keyboard and screen readers, each zone is a listbox with one option at a time.

import { KINDS } from "./cluster.js";
import { age, count, element, label, number, plain } from "./text.js";

/** A cell's size in CSS pixels, and the target height of the whole grid. */
const CELL_MIN = 6;
const CELL_MAX = 26;
const HEIGHT = 460;
/** The smallest cell in which a symbol is legible. */
const MARKED_FROM = 7;

const colours = {};

/** Reads the colours of the current dark or light theme. */
function readColours() {
  const style = getComputedStyle(document.documentElement);
  for (const kind of [...KINDS.keys(), "paper"]) colours[kind] = style.getPropertyValue(`--${kind}`);
}

/** Paints a cell of `kind`; its symbol identifies the category without relying on colour. */
function paint(context, kind, x, y, size) {
  context.clearRect(x, y, size, size);
  context.fillStyle = colours[kind];
  context.fillRect(x, y, size, size);
  if (size < MARKED_FROM || kind === "alive" || kind === "unknown") return;
  context.fillStyle = context.strokeStyle = colours.paper;
  const third = size / 3;
  if (kind === "down") {
    context.lineWidth = Math.max(1, size / 8);
    context.beginPath();
    context.moveTo(x + third / 1.5, y + third / 1.5);
    context.lineTo(x + size - third / 1.5, y + size - third / 1.5);
    context.moveTo(x + size - third / 1.5, y + third / 1.5);
    context.lineTo(x + third / 1.5, y + size - third / 1.5);
    context.stroke();
  } else if (kind === "held") {
    context.fillRect(x + third / 2, y + third, size - third, third);
  } else if (kind === "suspected") {
    context.fillRect(x + third, y + third, third, third);
  } else {
    context.fillRect(x + size / 5, y + size / 5, (size * 3) / 5, (size * 3) / 5);
  }
}

function sizeCanvas(canvas, width, height) {
  const ratio = devicePixelRatio;
  canvas.width = Math.round(width * ratio);
  canvas.height = Math.round(height * ratio);
  // The Content Security Policy forbids style attributes, but allows setting these properties.
  canvas.style.width = `${width}px`;
  canvas.style.height = `${height}px`;
  const context = canvas.getContext("2d");
  context.scale(ratio, ratio);
  return context;
}

/** One zone: its title, its cells and its keyboard cursor. */
class Zone {
  at = 0;

  constructor(index, open) {
    this.index = index;
    this.open = open;
    this.name = element("h3");
    this.caption = element("span", { className: "quiet" });
    this.canvas = element("canvas");
    this.canvas.setAttribute("aria-hidden", "true");
    this.cursor = element("div", { className: "cursor", hidden: true });
    this.cells = element("div", { className: "cells", tabIndex: 0 }, this.canvas, this.cursor);
    this.cells.setAttribute("role", "listbox");
    const title = element("div", { className: "title" }, this.name, this.caption);
    this.root = element("div", { className: "zone" }, title, this.cells);
    this.canvas.addEventListener("pointermove", (event) => this.point(this.under(event)));
    this.canvas.addEventListener("pointerleave", () => this.point(document.activeElement === this.cells ? this.at : null));
    this.canvas.addEventListener("click", (event) => this.choose(this.under(event)));
    this.cells.addEventListener("keydown", (event) => this.key(event));
    this.cells.addEventListener("focus", () => this.move(this.at));
    this.cells.addEventListener("blur", () => this.point(null));
  }

  /** Lays out and draws the zone's nodes. */
  lay(zone, cell, width) {
    this.nodes = zone.nodes;
    this.cell = cell;
    this.columns = Math.max(1, Math.floor(width / cell));
    this.at = Math.min(this.at, zone.nodes.length - 1);
    const rows = Math.ceil(zone.nodes.length / this.columns);
    this.context = sizeCanvas(this.canvas, this.columns * cell, rows * cell);
    zone.nodes.forEach((node, place) => {
      node.view = this;
      node.place = place;
      this.paint(node);
    });
    this.showSummary(zone);
  }

  paint(node) {
    const { kind, place } = node;
    const gap = this.cell < 12 ? 1 : 2;
    const x = (place % this.columns) * this.cell;
    const y = Math.floor(place / this.columns) * this.cell;
    paint(this.context, kind, x, y, this.cell - gap);
  }

  showSummary(zone) {
    this.zone = zone;
    const { all, alive, unknown } = zone.counts;
    const summary = unknown > 0 ? count(all, "node") : alive === all ? `${number(all)} alive` : `${number(alive)} of ${number(all)} alive`;
    this.name.textContent = plain(zone.name);
    this.cells.setAttribute("aria-label", `${plain(zone.name)}: ${summary}. Arrow keys move, Enter shows a node's details`);
    this.summary = summary;
    if (this.shown == null) this.caption.textContent = summary;
  }

  under(event) {
    const column = Math.floor(event.offsetX / this.cell);
    const place = Math.floor(event.offsetY / this.cell) * this.columns + column;
    return column < this.columns && place < this.nodes.length ? place : null;
  }

  /** Highlights and describes the node at index `place`; null clears the highlight. */
  point(place) {
    this.shown = place;
    this.cursor.hidden = place == null;
    const node = this.nodes[place];
    this.caption.textContent = node ? plain(`${node.name}: ${describe(node)}`) : this.summary;
    if (!node) return;
    const style = this.cursor.style;
    style.left = `${(place % this.columns) * this.cell - 2}px`;
    style.top = `${Math.floor(place / this.columns) * this.cell - 2}px`;
    style.width = style.height = `${this.cell + 3}px`;
  }

  /** Moves the keyboard cursor, and announces its node to screen readers. */
  move(place) {
    this.at = Math.max(0, Math.min(place, this.nodes.length - 1));
    const node = this.nodes[this.at];
    this.point(this.at);
    this.option?.remove();
    // Screen readers announce a new option, but not a changed one.
    const id = `zone-${this.index}-${this.at}`;
    this.option = element("div", { id, className: "heard", textContent: `${node.name}, ${describe(node)}` });
    const attributes = { role: "option", "aria-selected": "true", "aria-posinset": this.at + 1, "aria-setsize": this.nodes.length };
    for (const [name, value] of Object.entries(attributes)) this.option.setAttribute(name, value);
    this.cells.append(this.option);
    this.cells.setAttribute("aria-activedescendant", id);
  }

  key(event) {
    const steps = { ArrowLeft: -1, ArrowRight: 1, ArrowUp: -this.columns, ArrowDown: this.columns };
    const step = steps[event.key];
    if (step) {
      const to = this.at + step;
      if (to >= 0 && to < this.nodes.length) this.move(to);
    } else if (event.key === "Home") this.move(0);
    else if (event.key === "End") this.move(this.nodes.length - 1);
    else if (event.key === "Enter" || event.key === " ") this.choose(this.at);
    else return;
    event.preventDefault();
  }

  choose(place) {
    if (place != null) this.open(this.nodes[place].name, this.cells);
  }
}

function describe(node) {
  const name = label(node, node.kind !== "unknown");
  return node.began === null ? name : `${name}, for ${age(node.began)}`;
}

export class Grid {
  #zones = [];

  /** Whether the pointer is over the grid, and whether a new layout waits for it to leave. */
  #isPointed = false;
  #isOutdated = false;

  /**
   * Shows the cluster under `root`; `open(name, from)` is called for a chosen node. The elements `above` keep their
   * height while the pointer is over the grid, so that a click opens the node that it aimed at.
   */
  constructor(root, legend, above, open) {
    root.addEventListener("pointerenter", () => {
      this.#isPointed = true;
      for (const part of above) part.style.height = `${part.getBoundingClientRect().height}px`;
    });
    root.addEventListener("pointerleave", () => {
      this.#isPointed = false;
      for (const part of above) part.style.height = "";
      if (this.#isOutdated) this.show(this.cluster, null);
    });
    this.root = root;
    this.open = open;
    this.kinds = new Map([...KINDS.keys()].map((kind) => [kind, entryOf(legend)]));
    readColours();
    this.#paintLegend();
    matchMedia("(prefers-color-scheme: dark)").addEventListener("change", () => {
      readColours();
      this.#paintLegend();
      if (this.cluster) this.show(this.cluster, null);
    });
    new ResizeObserver(() => {
      if (this.cluster && root.clientWidth !== this.width) this.show(this.cluster, null);
    }).observe(root);
  }

  /** Shows the cluster; only `changed` nodes are painted, or all if that is null. */
  show(cluster, changed) {
    this.cluster = cluster;
    if (changed === null && (!this.#isPointed || this.root.clientWidth !== this.width)) {
      this.#lay(cluster);
    } else {
      this.#isOutdated ||= changed === null;
      this.#repaint(cluster, changed ?? cluster.nodes.values());
    }
    this.#count(cluster.counts);
  }

  #lay(cluster) {
    const { zones, nodes } = cluster;
    this.#isOutdated = false;
    this.width = this.root.clientWidth;
    const fitting = Math.floor(Math.sqrt((this.width * HEIGHT) / Math.max(1, nodes.size)));
    const cell = Math.max(CELL_MIN, Math.min(CELL_MAX, fitting));
    while (this.#zones.length < zones.length) {
      const zone = new Zone(this.#zones.length, this.open);
      this.#zones.push(zone);
      this.root.append(zone.root);
    }
    for (const zone of this.#zones.splice(zones.length)) zone.root.remove();
    zones.forEach((zone, index) => this.#zones[index].lay(zone, cell, this.width));
  }

  #repaint(cluster, changed) {
    for (const view of this.#zones) view.showSummary(cluster.zones.find(({ name }) => name === view.zone.name) ?? view.zone);
    for (const node of changed) {
      // A new node has no cell until the next layout.
      if (!node.view) continue;
      node.view.paint(node);
      if (node.view.shown === node.place) node.view.point(node.place);
    }
  }

  /** Updates the counts in the legend. */
  #count(counts) {
    for (const [kind, entry] of this.kinds) {
      const text = `${number(counts[kind])} ${KINDS.get(kind)}`;
      if (entry.text.textContent !== text) entry.text.textContent = text;
      entry.root.hidden = counts[kind] === 0;
    }
  }

  /** Draws the legend's symbols. */
  #paintLegend() {
    for (const [kind, { mark }] of this.kinds) paint(sizeCanvas(mark, 14, 14), kind, 0, 0, 14);
  }
}

function entryOf(legend) {
  const mark = element("canvas");
  mark.setAttribute("aria-hidden", "true");
  const text = element("span");
  const root = element("li", {}, mark, text);
  legend.append(root);
  return { root, mark, text };
}
