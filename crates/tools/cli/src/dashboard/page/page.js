// The status page's entry point: long-polls for changes and renders them.

import { Cluster } from "./cluster.js";
import { Fences } from "./fences.js";
import { Grid } from "./grid.js";
import { watchIncidents } from "./incidents.js";
import { Episodes, NodeList } from "./lists.js";
import { watchNetwork } from "./network.js";
import { NodePanel } from "./node.js";
import { age, count, element, number, plain, state, tick } from "./text.js";

/** Longer than the command waits for an aggregator. */
const ANSWER_WITHIN_MS = 15_000;
const RETRY_DELAY_MS = 1_000;
/** A hidden tab polls rarely, because only its title is visible. */
const HIDDEN_EVERY_MS = 10_000;
/** Data older than this is shown as stale. */
const OLD_AFTER_MS = 7_000;

const $ = (id) => document.getElementById(id);
const cluster = new Cluster();
new Fences({ root: $("fences"), note: $("fences-note"), table: $("fences-table"), body: $("fences-list") }).watch();
const panel = new NodePanel({ root: $("node"), title: $("node-title"), close: $("node-close"), body: $("node-body") });
const open = (name, from) => panel.open(name, from);
const grid = new Grid($("zones"), $("legend"), open);
const list = new NodeList({ body: $("list"), note: $("list-note"), more: $("list-more"), search: $("search") }, open);
const episodes = new Episodes($("episodes"), $("episodes-note"), open);

/** The `performance.now()` of the last response. */
let updatedAt = null;

function showState(error) {
  const { tone, word, headline, details } = state(cluster, error);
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
  // A policy can enforce where the aggregator's own mode is observe.
  const written = head.mode === "enforce" || writes.written > 0 ? `${count(writes.written, "node")}, ${count(writes.pods_marked, "pod")}` : `none; ${number(writes.would_write)} would have been marked`;
  const brakes = head.brakes.join(", ");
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

function showPulse() {
  const isOld = updatedAt !== null && performance.now() - updatedAt > OLD_AFTER_MS;
  document.body.classList.toggle("old", isOld);
  const text = updatedAt === null ? "connecting…" : isOld ? `stale: no update for ${age(updatedAt)}` : "live";
  if ($("pulse").textContent !== text) $("pulse").textContent = text;
}

function show(live) {
  const changed = cluster.apply(live);
  showState(null);
  showFacts(cluster);
  if (changed === null || changed.length > 0) {
    grid.show(cluster, changed);
    list.show(cluster);
  }
  episodes.show(cluster);
}

/** Long-polls for the changes since `revision`. Returns them, or the error. */
async function poll(revision) {
  const signal = AbortSignal.timeout(ANSWER_WITHIN_MS);
  const answer = await fetch(revision ? `live?after=${encodeURIComponent(revision)}` : "live", { signal });
  if (!answer.ok) return { error: await answer.json() };
  return { live: await answer.json() };
}

const pause = (ms) => new Promise((done) => setTimeout(done, ms));

/** While the tab is hidden, waits until it is visible or the next poll is due. */
function untilVisible() {
  const shown = new Promise((done) => document.addEventListener("visibilitychange", done, { once: true }));
  return document.hidden ? Promise.race([shown, pause(HIDDEN_EVERY_MS)]) : null;
}

async function watch() {
  let revision = null;
  for (;;) {
    const { live, error } = await poll(revision).catch(() => ({ error: { ended: true } }));
    if (live) {
      updatedAt = performance.now();
      $("columns").hidden = false;
      revision = live.revision;
      show(live);
    } else {
      showState(error);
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
