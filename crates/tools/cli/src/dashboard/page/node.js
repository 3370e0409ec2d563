// The panel with one node's verdict, evidence and earlier decisions.

import { describeError, request } from "./request.js";
import { causeOf, count, element, label, plain, span } from "./text.js";

/** The refresh interval of an open panel. */
const EVERY_MS = 2_000;
/** The maximum number of items in a list. A count covers the rest. */
const LISTED_MAX = 12;

export class NodePanel {
  constructor({ root, title, close, body }) {
    Object.assign(this, { root, title, body });
    close.addEventListener("click", () => this.close());
    root.addEventListener("keydown", (event) => event.key === "Escape" && this.close());
  }

  /** Opens and focuses the panel. Closing it returns the focus to `from`. */
  open(name, from) {
    this.name = name;
    this.from = from;
    this.title.textContent = plain(name);
    this.body.replaceChildren("Loading…");
    this.root.hidden = false;
    this.title.focus();
    clearInterval(this.timer);
    this.timer = setInterval(() => this.#load(), EVERY_MS);
    this.#load();
  }

  close() {
    clearInterval(this.timer);
    this.name = null;
    this.root.hidden = true;
    if (this.from?.isConnected) this.from.focus();
  }

  async #load() {
    const name = this.name;
    const selection = getSelection();
    const isCopying = !selection.isCollapsed && this.root.contains(selection.anchorNode);
    if (document.hidden || isCopying || this.loading) return;
    this.loading = true;
    const { value, error } = await request(`nodes/${encodeURIComponent(name)}`);
    const content = value ? render(value, name) : [plain(describeError(error))];
    this.loading = false;
    if (this.name === name) this.body.replaceChildren(...content);
    else if (this.name) this.#load();
  }
}

function render(report, name) {
  const { standing, ready } = report;
  const account = standing?.account;
  // Peers do not verify a healthy node, so its empty results would read like faults.
  const found = standing?.suspected || report.found?.witnesses > 0 ? report.found : null;
  const parts = [];
  if (!standing) {
    parts.push(element("p", { textContent: "No Node has this name, or the cluster has more Nodes than swimlet monitors." }));
  } else {
    // Release 0.5.0 has no `account`.
    const title = label(standing, account !== undefined);
    const isReported = title === standing.verdict;
    const since = isReported && account?.health !== "down" ? ` for ${span(standing.since_ms)}` : "";
    // The reason and the summary of a node that is back are still those of its failure.
    const isBack = !account && !isReported;
    parts.push(element("p", {}, element("strong", { textContent: title }), `${since}${isReported ? ` (${standing.rule})` : ""}. ${isBack ? "" : report.because}`));
    if (standing.summary && !isBack) parts.push(element("p", { textContent: standing.summary }));
    if (!isBack && (title !== "Alive" || standing.suspected)) parts.push(list("Changes if", report.changed_by));
  }
  // As `required_hosts` in `explain.rs`.
  const required = found?.rounds === 0 && account?.health !== "down" ? ` (${found.need} required)` : "";
  const facts = [
    ["State", account?.summary],
    ["Next step in", account?.awaits_ms > 0 && `at least ${span(account.awaits_ms)}`],
    ["Cause", causeOf(account)],
    ["Failing for", account?.for_ms != null && span(account.for_ms)],
    ["Hold", report.hold],
    ["Ready", ready ? `${ready.status}${ready.reason ? `, ${ready.reason}` : ""}` : standing && "never reported"],
    ["Zone", report.zone],
    ["Agent", found?.agent],
    ["Kubelet port", found?.port],
    ["Heartbeats", found && `${found.heartbeats}${found.heartbeats_silent_ms > 0 ? `; none seen for ${span(found.heartbeats_silent_ms)}` : ""}`],
    ["Heartbeat request", standing?.heartbeat_request && describeRequest(standing.heartbeat_request)],
    ["Proof check", report.proof?.state !== "not-needed" && report.proof?.summary],
    ["Confirmed by", found && `${count(found.witnesses, "host")}${required} in ${count(found.rounds, "verification round")}`],
    ["Weak evidence", found?.weakness],
    ["Flags", report.marks.join(", ")],
    ["Addresses", report.member?.addresses.join(", ")],
    ["Reported by", `${report.told_by}${report.leads ? ", the leader" : ", a standby"}`],
  ];
  const known = facts.filter(([, value]) => value);
  parts.push(element("dl", {}, ...known.flatMap(([label, value]) => [element("dt", { textContent: label }), element("dd", { textContent: value })])));
  parts.push(
    list("Failure reported by", report.accusers.map((it) => `${it.who} (${it.zone || "no zone"}), for ${span(it.since_ms)}`)),
    list("Verification results", report.verifiers.map((it) => `${it.who} (${it.zone || "no zone"}), ${span(it.ago_ms)} ago: ${it.found}`)),
    list("Earlier decisions", report.past.toReversed().map((it) => `${span(it.ago_ms)} ago: ${it.verdict}${it.outcome ? ` [${it.outcome}]` : ""}. ${it.summary}`)),
    element("p", { className: "quiet" }, "For its Events and the other aggregators' decisions, run ", element("code", { textContent: `kubectl swimlet explain ${name}` })),
  );
  return parts.filter(Boolean);
}

/** The latest heartbeat request and its answer. */
function describeRequest({ asked_ms_ago: asked, answered_in_ms: took, summary }) {
  return `${asked == null ? "" : `sent ${span(asked)} ago; `}${summary}${took == null ? "" : ` in ${took} ms`}`;
}

function list(title, texts) {
  if (texts.length === 0) return null;
  const items = texts.slice(0, LISTED_MAX).map((text) => element("li", { textContent: text }));
  if (texts.length > LISTED_MAX) items.push(element("li", { textContent: `and ${texts.length - LISTED_MAX} more` }));
  return element("div", {}, element("h3", { textContent: title }), element("ul", {}, ...items));
}
