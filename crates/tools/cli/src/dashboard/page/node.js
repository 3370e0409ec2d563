// The panel with one node's verdict, evidence and earlier decisions.

import { command } from "./command.js";
import { describeError, request } from "./request.js";
import { causeOf, count, element, label, plain, span } from "./text.js";

/** The refresh interval of an open panel. */
const EVERY_MS = 2_000;
/** The maximum number of items in a list. A count covers the rest. */
const LISTED_MAX = 12;

export class NodePanel {
  /** `fallback` gets the focus if the element that opened the panel is gone. */
  constructor({ root, title, close, body, frozen, fallback }) {
    Object.assign(this, { root, title, body, frozen, fallback });
    close.addEventListener("click", () => this.close());
    root.addEventListener("keydown", (event) => event.key === "Escape" && this.close());
    // In a narrow window, the panel would cover what has the focus.
    document.addEventListener("focusin", ({ target }) => {
      if (!root.hidden && !root.contains(target) && getComputedStyle(root).position === "fixed") this.#hide();
    });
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
    // The lists replace their buttons whenever a node changes.
    const same = [...document.querySelectorAll("button[data-node]")].find((button) => button.dataset.node === this.name);
    this.#hide();
    (this.from?.isConnected ? this.from : (same ?? this.fallback)).focus();
  }

  #hide() {
    clearInterval(this.timer);
    this.name = null;
    this.root.hidden = true;
  }

  async #load() {
    const name = this.name;
    if (document.hidden || this.loading) return;
    this.loading = true;
    const { value, error } = await request(`nodes/${encodeURIComponent(name)}`);
    this.loading = false;
    if (this.name !== name) return this.name && this.#load();
    // A selection survives, unless the node's state has changed.
    const state = JSON.stringify([name, value?.standing?.verdict, value?.standing?.account?.health]);
    const selection = getSelection();
    const isCopying = !selection.isCollapsed && this.body.contains(selection.anchorNode);
    this.frozen.hidden = !isCopying || state !== this.state;
    this.state = state;
    if (this.frozen.hidden) this.body.replaceChildren(...(value ? render(value, name) : [plain(describeError(error))]));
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
  const rounds = found && account?.health !== "down" ? ` in ${count(found.rounds, "verification round")}` : "";
  const facts = [
    ["State", account?.summary],
    ["Cost", account?.cost_summary],
    ["Next step in", account?.awaits_ms > 0 && `at least ${span(account.awaits_ms)}`],
    ["Cause", causeOf(account)],
    ["Failing for", account?.for_ms != null && span(account.for_ms)],
    ["Hold", report.hold && `${report.hold}; to end it, run ${command(`resume --node ${name}`)}`],
    ["Ready", ready ? `${ready.status}${ready.reason ? `, ${ready.reason}` : ""}` : standing && "never reported"],
    ["Zone", report.zone],
    ["Agent", found?.agent],
    ["Kubelet port", found?.port],
    ["Heartbeats", found && `${found.heartbeats}${found.heartbeats_silent_ms > 0 ? `; none seen for ${span(found.heartbeats_silent_ms)}` : ""}`],
    ["Heartbeat request", standing?.heartbeat_request && describeRequest(standing.heartbeat_request)],
    ["Proof check", report.proof?.state !== "not-needed" && report.proof?.summary],
    ["Confirmed by", found && `${count(found.witnesses, "host")}${required}${rounds}`],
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
    element("p", { className: "quiet" }, "For its Events and the other aggregators' decisions, run ", element("code", { textContent: command(`explain ${name} --verbose`) })),
  );
  return parts.filter(Boolean);
}

/** The latest heartbeat request and its answer. */
function describeRequest({ asked_ms_ago: asked, answered_in_ms: took, summary }) {
  return `${asked == null ? "" : `sent ${span(asked)} ago; `}${summary}${took == null ? "" : took < 1_000 ? ` in ${took} ms` : ` after ${span(took)}`}`;
}

function list(title, texts) {
  if (texts.length === 0) return null;
  const items = texts.slice(0, LISTED_MAX).map((text) => element("li", { textContent: text }));
  if (texts.length > LISTED_MAX) items.push(element("li", { textContent: `and ${texts.length - LISTED_MAX} more` }));
  return element("div", {}, element("h3", { textContent: title }), element("ul", {}, ...items));
}
