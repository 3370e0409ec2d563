// The status page's entry point: long-polls for changes and renders them.

import { Cluster } from "./cluster.js";
import { Fences } from "./fences.js";
import { Grid } from "./grid.js";
import { watchIncidents } from "./incidents.js";
import { DownNodes, Episodes, NodeList } from "./lists.js";
import { watchNetwork } from "./network.js";
import { NodePanel } from "./node.js";
import { request } from "./request.js";
import { age, breakers, count, element, looking, number, plain, state, tick } from "./text.js";

/** How long a change of leader may take before the page reports that there is none. */
const FAILOVER_WITHIN_MS = 60_000;
const RETRY_DELAY_MS = 1_000;
/** A hidden tab polls rarely, because only its title is visible. */
const HIDDEN_EVERY_MS = 10_000;
/** Data older than this is shown as stale. */
const OLD_AFTER_MS = 7_000;

const $ = (id) => document.getElementById(id);
const cluster = new Cluster();
new Fences({ root: $("fences"), note: $("fences-note"), table: $("fences-table"), body: $("fences-list") }).watch();
const panel = new NodePanel({ root: $("node"), title: $("node-title"), close: $("node-close"), body: $("node-body"), frozen: $("node-frozen"), fallback: $("search") });
const open = (name, from) => panel.open(name, from);
const grid = new Grid($("zones"), $("legend"), [$("above"), $("legend")], open);
const down = new DownNodes($("down"), open);
const list = new NodeList({ body: $("list"), note: $("list-note"), more: $("list-more"), search: $("search") }, open);
const episodes = new Episodes($("episodes"), $("episodes-note"), open);

/** The `performance.now()` of the last response. */
let updatedAt = null;

function showState({ tone, word, headline, details }) {
  // Screen readers announce replaced content, so replace it only when it has changed.
  const rendered = JSON.stringify([tone, word, headline, details]);
  if (rendered === showState.rendered) return;
  showState.rendered = rendered;
  $("state").dataset.tone = tone;
  $("word").textContent = word;
  $("headline").textContent = plain(headline);
  $("details").replaceChildren(...details.map((text) => element("li", { textContent: text })));
  document.title = plain(`${word}: ${headline} · ${cluster.head?.cluster ?? "swimlet"}`);
}

function showFacts({ head }) {
  const { writes } = head;
  const observed = writes.would_write > 0 ? `; ${number(writes.would_write)} would have been marked` : "";
  const written = `${count(writes.written, "node")}, ${count(writes.pods_marked, "pod")}${observed}`;
  const brakes = breakers(head).join(", ");
  const facts = [
    ["Leader", head.leads ? head.name : "none responds", !head.leads],
    ["Mode", `${head.mode}, profile ${head.profile}`],
    ["Regime", head.regime ?? "not known yet"],
    ["Circuit breakers", brakes || "none", brakes !== ""],
    ["Seen alive", `${number(head.seen_alive)} of ${number(head.seen_of)} with an agent`],
    ["Marked since startup", writes.failed > 0 ? `${written}; ${number(writes.failed)} failed` : written, writes.failed > 0],
  ];
  const rendered = JSON.stringify(facts);
  if (rendered === showFacts.rendered) return;
  showFacts.rendered = rendered;
  $("cluster").textContent = plain(`${head.version} in ${head.cluster}`);
  $("facts").replaceChildren(
    ...facts.map(([label, value, isBad]) =>
      element("div", {}, element("dt", { textContent: label }), element("dd", { textContent: value, className: isBad ? "bad" : "" })),
    ),
  );
}

/** These parts are not replaced while the user copies from them. */
const isFrozen = () => !getSelection().isCollapsed && ["node", "fences-list", "network"].some((id) => $(id).contains(getSelection().anchorNode));

function showPulse() {
  const isOld = updatedAt !== null && performance.now() - updatedAt > OLD_AFTER_MS;
  document.body.classList.toggle("old", isOld);
  const text = updatedAt === null ? "connecting…" : isOld ? `stale: no update for ${age(updatedAt)}` : isFrozen() ? "not updated where text is selected" : "live";
  if ($("pulse").textContent !== text) $("pulse").textContent = text;
}

function show(live) {
  const changed = cluster.apply(live);
  showFacts(cluster);
  if (changed === null || changed.length > 0) {
    grid.show(cluster, changed);
    list.show(cluster);
  }
  down.show(cluster);
  episodes.show(cluster);
}

const pause = (ms) => new Promise((done) => setTimeout(done, ms));

/** While the tab is hidden, waits until it is visible or the next poll is due. */
function untilVisible() {
  const shown = new Promise((done) => document.addEventListener("visibilitychange", done, { once: true }));
  return document.hidden ? Promise.race([shown, pause(HIDDEN_EVERY_MS)]) : null;
}

async function watch() {
  let revision = null;
  /** When a response first came from a standby, or from a leader that is not ready. */
  let failoverAt = null;
  let hasSkipped = false;
  for (;;) {
    const { value: live, error } = await request(revision ? `live?after=${encodeURIComponent(revision)}` : "live");
    if (live) {
      revision = live.revision;
      if (!live.head.leads || live.accounts === null) failoverAt ??= performance.now();
      else failoverAt = null;
      const isFailover = failoverAt !== null && performance.now() - failoverAt < FAILOVER_WITHIN_MS;
      if (isFailover && cluster.head?.leads) {
        // The last leader's view stays, because this one may lack the nodes that are down.
        hasSkipped = true;
      } else if (hasSkipped && !live.whole) {
        revision = null;
        continue;
      } else {
        hasSkipped = false;
        updatedAt = performance.now();
        $("columns").hidden = false;
        show(live);
      }
      showState(isFailover ? looking() : state(cluster, null));
    } else {
      showState(state(cluster, error));
      await pause(RETRY_DELAY_MS);
    }
    showPulse();
    await untilVisible();
  }
}

setInterval(() => {
  tick();
  showPulse();
}, 1_000);
watchIncidents($("incidents-summary"), $("incidents"));
watchNetwork($("network"), $("network-banner"));
watch();
