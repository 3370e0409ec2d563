// The page's copy of the cluster state, updated from each response of the aggregator.

/** The display categories of nodes with their legend text, the worst first. */
export const KINDS = new Map([
  ["down", "down"],
  ["held", "down, not marked"],
  ["suspected", "suspected by peers"],
  ["unseen", "not checked by peers"],
  ["unknown", "not known"],
  ["alive", "alive"],
]);

/** The maximum number of zones shown. The label is free text, so each node could have its own zone. */
const ZONES_MAX = 24;

/** Returns the display category of a node's account. A node without one is up. */
function kindOf(account, verdict) {
  if (!account) return verdict === "Unmonitored" ? "unseen" : "alive";
  if (account.health === "down") return account.marked === "no" ? "held" : "down";
  return account.health === "suspect" ? "suspected" : "unseen";
}

export class Cluster {
  /** The aggregator's own state; null before the first response. */
  head = null;
  /** Whether the aggregator says which nodes are down. Release 0.5.0 and a very new leader do not. */
  hasAccounts = false;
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
      }));
    }
    let moved = live.whole || live.gone.length > 0;
    // A node keeps its object, which has its place in the grid.
    const known = this.nodes;
    if (live.whole) {
      this.nodes = new Map();
      this.hasAccounts = Boolean(live.accounts);
    }
    for (const name of live.gone) this.nodes.delete(name);
    const changed = [];
    const accounts = new Map(Object.entries(live.accounts ?? {}));
    for (const [name, zone, verdict, rule, ready, , since] of live.nodes) {
      const node = known.get(name) ?? { name, zone: null };
      this.nodes.set(name, node);
      const place = live.words[zone];
      moved ||= node.zone !== place;
      node.zone = place;
      node.verdict = live.words[verdict];
      node.rule = live.words[rule];
      node.ready = live.words[ready];
      node.since = now - since;
      node.account = accounts.get(name);
      node.began = node.account?.for_ms == null ? null : now - node.account.for_ms;
      node.kind = this.hasAccounts ? kindOf(node.account, node.verdict) : "unknown";
      changed.push(node);
    }
    if (moved) this.#groupByZone();
    for (const zone of this.zones) zone.counts = count(zone.nodes);
    this.counts = sum(this.zones.map((zone) => zone.counts));
    return moved ? null : changed;
  }

  /** The nodes that are down, the latest failure first. */
  down() {
    const down = [...this.nodes.values()].filter((node) => node.account?.health === "down");
    return down.sort((a, b) => (b.began ?? b.since) - (a.began ?? a.since));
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

/** Counts the nodes by category, in total, those that are alive but not Ready, those that report NotReady, and those that are cut off. */
function count(nodes) {
  const counts = Object.fromEntries([...KINDS.keys()].map((kind) => [kind, 0]));
  counts.unready = 0;
  counts.notReady = 0;
  counts.cutOff = 0;
  for (const node of nodes) {
    counts[node.kind] += 1;
    if (node.kind === "alive" && node.ready !== "True") counts.unready += 1;
    if (node.ready === "False") counts.notReady += 1;
    if (node.kind === "unseen" && node.account?.verdict === "MeshCutOff") counts.cutOff += 1;
  }
  counts.all = nodes.length;
  return counts;
}

function sum(all) {
  const total = count([]);
  for (const counts of all) for (const kind in counts) total[kind] += counts[kind];
  return total;
}
