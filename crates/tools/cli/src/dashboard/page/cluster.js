// The page's copy of the cluster state, updated from each response of the aggregator.

/** The display categories of nodes with their legend text, the worst first. */
export const KINDS = new Map([
  ["down", "down"],
  ["held", "down, not marked"],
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

/** The maximum number of zones shown. The label is free text, so each node could have its own zone. */
const ZONES_MAX = 24;

/**
 * Returns a node's display category. An unknown verdict from a newer aggregator counts as unchecked. As in `down.rs`, a
 * node is down whatever its verdict if it is Ready=Unknown, or if witnesses find its host silent.
 */
export function kindOf(verdict, suspected, ready, silent) {
  const kind = silent && ready !== "Unknown" ? "held" : KIND_OF.get(verdict) ?? "unseen";
  if (ready === "Unknown" && kind !== "held") return "down";
  return kind === "alive" && suspected ? "suspected" : kind;
}

export class Cluster {
  /** The aggregator's own state; null before the first response. */
  head = null;
  nodes = new Map();
  /** `{ name, nodes, counts }`, with the nodes in the order of their names. */
  zones = [];
  counts = count([]);
  /** Their times are `performance.now()` values. */
  episodes = [];
  failedMarks = [];

  /** Applies a `/v1/live` response. Returns the changed nodes, or null if the layout changed. */
  apply(live) {
    const now = performance.now();
    this.head = live.head;
    this.failedMarks = live.failed_marks ?? [];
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
    const silent = new Set(live.silent);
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
      // A silent host keeps its earlier verdict, so its failure counts from when the page learned of it.
      if (!silent.has(name)) node.failedAt = node.since;
      else if (!node.silent) node.failedAt = now;
      node.silent = silent.has(name);
      node.kind = kindOf(node.verdict, suspected, node.ready, node.silent);
      changed.push(node);
    }
    if (moved) this.#groupByZone();
    for (const zone of this.zones) zone.counts = count(zone.nodes);
    this.counts = sum(this.zones.map((zone) => zone.counts));
    return moved ? null : changed;
  }

  /** Rebuilds `zones`, and merges the smallest ones beyond the limit. */
  #groupByZone() {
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

/** Counts the nodes by category, in total, those that are alive but not Ready, and those that are cut off. */
function count(nodes) {
  const counts = Object.fromEntries([...KINDS.keys()].map((kind) => [kind, 0]));
  counts.unready = 0;
  counts.cutOff = 0;
  for (const node of nodes) {
    counts[node.kind] += 1;
    if (node.kind === "alive" && node.ready !== "True") counts.unready += 1;
    if (node.kind === "unseen" && node.verdict === "MeshCutOff") counts.cutOff += 1;
  }
  counts.all = nodes.length;
  return counts;
}

function sum(all) {
  const total = count([]);
  for (const counts of all) for (const kind in counts) total[kind] += counts[kind];
  return total;
}
