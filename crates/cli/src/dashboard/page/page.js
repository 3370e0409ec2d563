// The status page: asks for what has changed, and shows it.

import { Cluster } from "./cluster.js";
import { Fences } from "./fences.js";
import { Grid } from "./grid.js";
import { Episodes, NodeList } from "./lists.js";
import { watchNetwork } from "./network.js";
import { NodePanel } from "./node.js";
import { age, count, element, number, plain, state, tick } from "./say.js";

/** Longer than the command waits for an aggregator. */
const ANSWER_WITHIN_MS = 15_000;
const AFTER_SILENCE_MS = 1_000;
/** Nobody looks at a hidden page but for its title. */
const HIDDEN_EVERY_MS = 10_000;
/** What is older than this is shown as old. */
const OLD_AFTER_MS = 7_000;

const $ = (id) => document.getElementById(id);
const cluster = new Cluster();
new Fences({ root: $("fences"), note: $("fences-note"), table: $("fences-table"), body: $("fences-list") }).watch();
const panel = new NodePanel({ root: $("node"), title: $("node-title"), close: $("node-close"), body: $("node-body") });
const open = (name, from) => panel.open(name, from);
const grid = new Grid($("zones"), $("legend"), open);
const list = new NodeList({ body: $("list"), note: $("list-note"), more: $("list-more"), search: $("search") }, open);
const episodes = new Episodes($("episodes"), $("episodes-note"), open);

/** When the last answer came, by the page's clock. */
let heard = null;

function showState(silence) {
  const { tone, word, headline, details } = state(cluster, silence);
  // A screen reader reads out what is replaced, so only what is new is.
  const told = JSON.stringify([tone, word, headline, details]);
  if (told === showState.told) return;
  showState.told = told;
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
  const told = JSON.stringify(facts);
  if (told === showFacts.told) return;
  showFacts.told = told;
  $("cluster").textContent = plain(`${head.version} in ${head.cluster}`);
  $("facts").replaceChildren(
    ...facts.map(([label, value, isBad]) =>
      element("div", {}, element("dt", { textContent: label }), element("dd", { textContent: value, className: isBad ? "bad" : "" })),
    ),
  );
}

function showPulse() {
  const isOld = heard !== null && performance.now() - heard > OLD_AFTER_MS;
  document.body.classList.toggle("old", isOld);
  const text = heard === null ? "connecting…" : isOld ? `stale: no update for ${age(heard)}` : "live";
  if ($("pulse").textContent !== text) $("pulse").textContent = text;
}

function show(live) {
  performance.mark("update");
  const changed = cluster.apply(live);
  showState(null);
  showFacts(cluster);
  if (changed === null || changed.length > 0) {
    grid.show(cluster, changed);
    list.show(cluster);
  }
  episodes.show(cluster);
  performance.measure("swimlet update", "update");
}

/** Waits for news. Returns why there are none, if so. */
async function ask(revision) {
  const signal = AbortSignal.timeout(ANSWER_WITHIN_MS);
  const answer = await fetch(revision ? `live?after=${encodeURIComponent(revision)}` : "live", { signal });
  if (!answer.ok) return { silence: await answer.json() };
  return { live: await answer.json() };
}

const pause = (ms) => new Promise((done) => setTimeout(done, ms));

/** Waits until somebody looks at the page, or for a while. */
function seen() {
  const shown = new Promise((done) => document.addEventListener("visibilitychange", done, { once: true }));
  return document.hidden ? Promise.race([shown, pause(HIDDEN_EVERY_MS)]) : null;
}

async function watch() {
  let revision = null;
  for (;;) {
    const { live, silence } = await ask(revision).catch(() => ({ silence: { ended: true } }));
    if (live) {
      heard = performance.now();
      $("columns").hidden = false;
      revision = live.revision;
      show(live);
    } else {
      showState(silence);
      await pause(AFTER_SILENCE_MS);
    }
    showPulse();
    await seen();
  }
}

setInterval(() => {
  tick();
  showPulse();
}, 1_000);
watchNetwork($("network"), $("network-banner"));
watch();
