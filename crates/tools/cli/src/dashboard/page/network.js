// The network view: pod-network findings, and loss and round-trip time of both networks.

import { describeError, request } from "./request.js";
import { count, element, number, plain, span } from "./text.js";

/** The tables cover minutes, and each request reaches every aggregator. */
const EVERY_MS = 5_000;
/** Rows or names in one list. */
const LISTED_MAX = 20;

/** Keeps `body` current, and shows `banner` while the pod network has findings. */
export async function watchNetwork(body, banner) {
  let shown = null;
  for (;;) {
    const selection = getSelection();
    const isCopying = !selection.isCollapsed && body.contains(selection.anchorNode);
    if (shown === null || !(document.hidden || isCopying)) {
      const response = await request("network");
      const text = JSON.stringify(response);
      if (text !== shown) show(response, body, banner);
      shown = text;
    }
    await new Promise((done) => setTimeout(done, EVERY_MS));
  }
}

function show({ value: overview, error }, body, banner) {
  const findings = overview?.pod_network?.findings ?? [];
  banner.hidden = findings.length === 0;
  if (!banner.hidden) banner.firstElementChild.textContent = plain(`Pod network, ${count(findings.length, "finding")}: ${findings[0].summary}`);
  if (!overview) return body.replaceChildren(paragraph(describeError(error), "bad"));
  const pods = overview.pod_network;
  body.replaceChildren(
    network("pod-network", "Pod network", overview.pod_network_note, pods ? [...status(pods), ...tables(pods.paths)] : []),
    network("host-network", "Host network", overview.host_network_note, [...overview.errors.map((why) => paragraph(why, "bad")), ...tables(overview.host_network)]),
  );
}

const paragraph = (text, className = "") => element("p", { textContent: text, className });

const network = (id, title, note, parts) => element("div", { id }, element("h3", { textContent: title }), paragraph(note, "quiet"), ...parts);

const more = (rows) => (rows.length > LISTED_MAX ? [paragraph(`and ${number(rows.length - LISTED_MAX)} more`, "quiet")] : []);

function status({ findings, pods, reporting, silent, relayed }) {
  const names = (label, nodes) => (nodes.length === 0 ? [] : [paragraph(`${label}: ${nodes.slice(0, LISTED_MAX).join(", ")}${nodes.length > LISTED_MAX ? ", …" : ""}`)]);
  return [
    ...findings.slice(0, LISTED_MAX).map((it) => paragraph(`${it.kind} for ${span(it.since_ms)}: ${it.summary}`, "bad")),
    ...more(findings),
    paragraph(`${findings.length === 0 ? "No findings. " : ""}${number(reporting)} of ${count(pods, "pod")} report.`),
    ...names("No report", silent),
    ...names("Via the agent", relayed),
  ];
}

function tables({ zones, worst_nodes: nodes, worst_pairs: pairs }) {
  const path = ({ from, to }) => `${from || "(no zone)"} → ${to || "(no zone)"}`;
  return [...table("Zones", zones, path), ...table("Worst nodes", nodes, (it) => it.node), ...table("Worst pairs", pairs, path)];
}

function table(title, rows, nameOf) {
  if (rows.length === 0) return [];
  const head = [title, "Loss", "Round trip", "Packets"].map((text) => element("th", { scope: "col", textContent: text }));
  const row = (it) => {
    const { sent, lost, rtt_ms: rtt } = it.quality;
    const cells = [nameOf(it), sent > 0 ? `${((100 * lost) / sent).toFixed(2)}%` : "-", rtt === null ? "-" : `${rtt.toFixed(2)} ms`, number(sent)];
    return element("tr", {}, ...cells.map((text) => element("td", { textContent: text })));
  };
  const made = element("table", {}, element("thead", {}, element("tr", {}, ...head)), element("tbody", {}, ...rows.slice(0, LISTED_MAX).map(row)));
  return [element("div", { className: "wide" }, made), ...more(rows)];
}
