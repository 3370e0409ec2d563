// What is known of the cluster, brought up to date by each answer of the aggregator.

/** Kinds of nodes, the worst first: what a colour and a mark stand for. */
export const KINDS = new Map([
  ["down", "down"],
  ["held", "down, marking suppressed"],
  ["suspected", "suspected by peers"],
  ["unseen", "not checked by peers"],
  ["alive", "alive"],
]);

const KIND_OF = new Map([
  ["Alive", "alive"],
  ["Unreachable", "down"],
  ["KubeletDown", "down"],
  ["ApiCutOff", "down"],
  ["HeartbeatSilent", "down"],
  ["Withheld", "held"],
]);

/** Zones shown one by one; a label may be anything, and each node could have its own. */
const ZONES_MAX = 24;

/** Verdicts that say nothing about a node's health, so its Ready condition decides, as in `down.rs`. */
const UNCHECKED = ["Unmonitored", "Unverifiable"];

/** The kind of a verdict, one of a later version included. */
export function kindOf(verdict, suspected, ready) {
  if (ready === "Unknown" && UNCHECKED.includes(verdict)) return "down";
  const kind = KIND_OF.get(verdict) ?? "unseen";
  return kind === "alive" && suspected ? "suspected" : kind;
}

export class Cluster {
  /** What concerns all nodes; null before the first answer. */
  head = null;
  nodes = new Map();
  /** `{ name, nodes, counts }`, with the nodes in the order of their names. */
  zones = [];
  counts = count([]);
  /** Moments in here are the browser's, in ms. */
  episodes = [];

  /** Takes an answer. Returns the nodes that changed, or null if some came or went. */
  apply(live) {
    const now = performance.now();
    this.head = live.head;
    if (live.episodes) {
      this.episodes = live.episodes.map((it) => ({
        ...it,
        first: now - it.first_ms_ago,
        last: now - it.last_ms_ago,
        endedAt: it.ended_ms_ago === null ? null : now - it.ended_ms_ago,
      }));
    }
    let moved = live.whole || live.gone.length > 0;
    if (live.whole) this.nodes.clear();
    for (const name of live.gone) this.nodes.delete(name);
    const changed = [];
    for (const [name, zone, verdict, rule, ready, suspected, since] of live.nodes) {
      let node = this.nodes.get(name);
      if (!node) this.nodes.set(name, (node = { name, zone: null }));
      const place = live.words[zone];
      moved ||= node.zone !== place;
      node.zone = place;
      node.verdict = live.words[verdict];
      node.rule = live.words[rule];
      node.ready = live.words[ready];
      node.since = now - since;
      node.kind = kindOf(node.verdict, suspected, node.ready);
      changed.push(node);
    }
    if (moved) this.#settle();
    for (const zone of this.zones) zone.counts = count(zone.nodes);
    this.counts = sum(this.zones.map((zone) => zone.counts));
    return moved ? null : changed;
  }

  /** Puts each node into its zone. */
  #settle() {
    const zones = new Map();
    for (const node of this.nodes.values()) {
      const nodes = zones.get(node.zone);
      if (nodes) nodes.push(node);
      else zones.set(node.zone, [node]);
    }
    let all = [...zones].map(([name, nodes]) => ({ name: name || "no zone", nodes }));
    if (all.length > ZONES_MAX) {
      all.sort((a, b) => b.nodes.length - a.nodes.length);
      const rest = all.splice(ZONES_MAX - 1);
      all.push({ name: `${rest.length} more zones`, nodes: rest.flatMap((zone) => zone.nodes) });
    } else {
      all.sort((a, b) => (a.name < b.name ? -1 : 1));
    }
    for (const zone of all) zone.nodes.sort((a, b) => (a.name < b.name ? -1 : 1));
    this.zones = all;
  }
}

/** How many there are of each kind, in all, and alive without being Ready. */
function count(nodes) {
  const counts = Object.fromEntries([...KINDS.keys()].map((kind) => [kind, 0]));
  counts.unready = 0;
  for (const node of nodes) {
    counts[node.kind] += 1;
    if (node.kind === "alive" && node.ready !== "True") counts.unready += 1;
  }
  counts.all = nodes.length;
  return counts;
}

function sum(all) {
  const total = count([]);
  for (const counts of all) for (const kind in counts) total[kind] += counts[kind];
  return total;
}
