// Formatting, and the page's status message. Untrusted strings only ever become text, never HTML.

import { command } from "./command.js";

/** Control, zero-width and bidirectional characters, with which one name could imitate another. */
const HIDDEN = /[\p{Cc}\u200b-\u200f\u2028-\u202e\u2060-\u206f\ufeff]/gu;

/** Escapes those characters in untrusted text. */
export const plain = (text) => String(text).replace(HIDDEN, (hidden) => `\\u{${hidden.codePointAt(0).toString(16)}}`);

/** Creates an element. String children become escaped text nodes. */
export function element(tag, properties = {}, ...children) {
  const made = document.createElement(tag);
  for (const [name, value] of Object.entries(properties)) made[name] = name === "textContent" ? plain(value) : value;
  made.append(...children.map((child) => (child instanceof Node ? child : plain(child))));
  return made;
}

const format = new Intl.NumberFormat("en");
/** Uses the browser's time zone. Created once, because that takes as long as rendering a small list. */
const timeOfDay = new Intl.DateTimeFormat(undefined, { dateStyle: "medium", timeStyle: "medium" });

export const number = (value) => format.format(value);

export const count = (value, what) => `${number(value)} ${what}${value === 1 ? "" : "s"}`;

/** Formats a duration in one unit that fits its size. It rounds down, as `age` in `text.rs` does. */
export function span(ms) {
  const seconds = Math.max(0, Math.floor(ms / 1000));
  if (seconds < 120) return `${seconds} s`;
  if (seconds < 7_200) return `${Math.floor(seconds / 60)} min`;
  if (seconds < 172_800) return `${Math.floor(seconds / 3_600)} h`;
  return `${Math.floor(seconds / 86_400)} days`;
}

/** Formats the time since a `performance.now()` value. */
export const age = (moment) => span(performance.now() - moment);

/** Creates a `<time>` element whose age `tick` updates. Its tooltip is the time of day. */
export function ageOf(moment) {
  const at = new Date(Date.now() - (performance.now() - moment));
  const made = element("time", { dateTime: at.toISOString(), title: timeOfDay.format(at), textContent: age(moment) });
  made.moment = moment;
  return made;
}

/** Updates every `<time>` element. */
export function tick() {
  for (const time of document.querySelectorAll("time")) {
    const text = age(time.moment);
    if (time.textContent !== text) time.textContent = text;
  }
}

/** Names the state of a node, or of its `standing` in `/v1/nodes/NAME`. The verdict of a node that is back lags. */
export function label({ account, verdict }, hasAccounts = true) {
  if (!hasAccounts) return verdict;
  if (!account) return verdict === "Unmonitored" ? verdict : "Alive";
  if (account.health === "suspect") return "Suspect";
  return account.health === "down" && account.verdict === "Alive" ? "Down" : account.verdict;
}

/** As `describe_cause` in `v1/history.rs`. */
const CAUSES = new Map([
  ["silent", "silent host"],
  ["kubelet", "kubelet down"],
  ["api", "API cut off"],
]);

export const causeOf = (account) => [CAUSES.get(account?.cause) ?? account?.cause, account?.plan && `planned (${account.plan})`].filter(Boolean).join(", ");

/** The circuit breakers that have tripped. `brakes` also has a pause and a warning. */
export const breakers = (head) => head.brakes.filter((brake) => brake !== "paused" && brake !== "covered-by-none");

const BRAKES = new Map([
  ["minority", "the leader sees half of the nodes or fewer and may itself be partitioned, so it marks only nodes whose heartbeats have also stopped"],
  ["share", "a pool has reached its maxMarked, so swimlet marks more of its nodes only once their kubelets are silent too"],
  ["graded", "many nodes became unreachable within a minute, so every other reachable zone must confirm each failure"],
]);

const DOCTOR = `Run ${command("doctor")} to diagnose the problem.`;
const IN_TREE = "Failures are left to Kubernetes, whose own detection may be slow or off.";
const DEFAULT_LEASES = "Failures are left to Kubernetes, which normally takes about 50 s with these default Leases.";
const UNDETECTED = "Kubernetes' own detection is off, so nothing marks a failed node unless swimlet does.";
/** As in `backstop.rs`: how long a failed node may stay unmarked, and how long with a hold. */
const MARKED_WITHIN_MS = 60_000;
const HOLD_TOLERATED_FOR_MS = 20 * 60_000;

/** Whether nothing stands behind swimlet, as in `RegimeStatus::backstop`. */
const isAlone = (head) => head?.regime === "external";
const fallback = (head) => (isAlone(head) ? UNDETECTED : head?.regime === "standard" ? DEFAULT_LEASES : IN_TREE);

const sentence = (clause) => `${clause.charAt(0).toUpperCase()}${clause.slice(1)}.`;

const message = (tone, word, headline, ...details) => ({ tone, word, headline, details: details.filter(Boolean) });

/** Returns the status message while the page waits for another aggregator to take over. */
export const looking = () => message("odd", "Waiting", "Looking for the new leader", "The last leader has stopped responding or has stepped down. Another aggregator normally takes over.");

/** Returns the status message: whether swimlet can mark nodes, and how many are down. */
export function state(cluster, error) {
  const { head } = cluster;
  if (error?.state === "exited") {
    return message("bad", "Disconnected", "The dashboard command has exited", `Run ${command("dashboard")} again. The data below is stale.`);
  }
  if (error?.state === "retrying") return message("odd", "Retrying", "The page gets no current data", sentence(error.why));
  if (error?.state === "lost") return looking();
  if (error) {
    const details = [`Cause: ${error.why}.`, ...error.errors.map(sentence), ...error.missing_permissions.map((right) => `Your account is not allowed to ${right}.`)];
    if (error.unknown) return message("odd", "Unknown", "swimlet may be working", `Leader: ${error.leader}.`, ...details);
    return message("bad", "Unavailable", "No aggregator responds", `Leader: ${error.leader}.`, ...details, fallback(head), DOCTOR);
  }
  if (!head.leads) {
    const holder = head.holder ? `${head.holder} holds the Lease but does not respond.` : "The Lease was released.";
    return message("bad", "Unavailable", "There is no leader, so swimlet marks no nodes", holder, `This is the view of the standby ${head.name}; its verdicts may lag.`, fallback(head), DOCTOR);
  }
  if (!head.edge.api_answers || !head.edge.nodes_fresh) {
    return message("bad", "Degraded", "The leader has no current data from the API server, so swimlet marks no nodes", nodes(cluster), DOCTOR);
  }
  const shown = leaderState(cluster);
  return isAlone(head) ? withoutFallback(cluster, shown) : shown;
}

/** As `stays_unmarked` in `backstop.rs`. */
function staysUnmarked({ account, began }) {
  const limit = account.awaits === "hold" ? HOLD_TOLERATED_FOR_MS : MARKED_WITHIN_MS;
  return account.marked !== "node" && account.awaits !== "delay" && began !== null && performance.now() - began >= limit;
}

/** Corrects a leader's message for a cluster in which only swimlet marks nodes. */
function withoutFallback(cluster, shown) {
  if (shown.word !== "Working") return { ...shown, tone: "bad", details: [...shown.details, UNDETECTED] };
  if (cluster.head.mode !== "enforce") {
    return message("bad", "Warning", "Observe mode: swimlet marks nodes only where a policy enforces", UNDETECTED, nodes(cluster), DOCTOR);
  }
  const overdue = cluster.down().find(staysUnmarked);
  return overdue ? message("bad", "Degraded", `${overdue.name} is down and stays unmarked`, UNDETECTED, nodes(cluster), DOCTOR) : shown;
}

/** Returns the status message while a leader has current data. */
function leaderState(cluster) {
  const { head, counts, nodes: all, failedMarks } = cluster;
  const [down, summary] = [cluster.down(), nodes(cluster)];
  if (head.paused !== null) {
    // As `pause_parts` in `election/pause.rs`.
    const [, expiry, rest] = head.paused.match(/^expires=(\S+) ?(.*)$/s) ?? [];
    const [until, reason] = Date.parse(expiry) ? [` until ${timeOfDay.format(new Date(expiry))}`, rest] : ["", head.paused];
    return message("odd", "Paused", `An operator has paused all writes${until}`, `Reason: ${reason || "none given"}`, `Run ${command("resume")} to end the pause.`, summary);
  }
  const failed = failedMarks.find(({ node }) => down.some(({ name, account }) => name === node && account.marked !== "node"));
  if (failed) {
    return message("bad", "Degraded", `swimlet cannot mark ${failed.node}`, `${failed.error}.`, summary, DOCTOR);
  }
  if (head.shared_cause) {
    return message("bad", "Restricted", `${count(head.shared_cause, "node")} lack proof of life at once`, "swimlet assumes a shared cause, and delays marking those that may still serve.", summary, DOCTOR);
  }
  // `graded` stays on for a minute after a mass failure, even if all its nodes were marked.
  const brakes = breakers(head).filter((brake) => brake !== "graded" || down.some(({ account }) => account.awaits === "breaker"));
  if (brakes.length > 0) {
    const reasons = brakes.map((brake) => `Circuit breaker ${brake}: ${BRAKES.get(brake) ?? "see the runbook"}.`);
    return message("bad", "Restricted", `A circuit breaker has tripped: ${summary}`, ...reasons);
  }
  if (head.brakes.includes("covered-by-none")) {
    return message("bad", "Warning", "Most agents shut down within a few minutes", "Failures of their nodes take longer to detect.", summary, DOCTOR);
  }
  const doubted = [...all.values()].filter((node) => node.rule === "TakenBack");
  if (doubted.length > 0) {
    const names = doubted.slice(0, 5).map((node) => node.name).join(", ");
    return message("bad", "Warning", `Possible false positive on ${count(doubted.length, "node")}`, `The kubelet reverted a mark, but peers still cannot reach: ${names}.`, summary);
  }
  const unknown = !cluster.hasAccounts && "The leader is older than this plugin, or has not read the record of incidents. The list below has its verdicts.";
  const flaps = head.unsafe_leases && `Healthy nodes flap or will flap, because kubelets renew their Leases too rarely. ${DOCTOR}`;
  const unseen = counts.unseen > 0 && `${count(counts.unseen, "node")} cannot be checked by peers; see the list below.`;
  const unready = counts.unready > 0 && `Reachable but not Ready, or not yet evaluated by this leader: ${count(counts.unready, "node")}.`;
  const suspected = counts.suspected > 0 && `${count(counts.suspected, "node")} suspected by peers; verification is in progress.`;
  const held = head.holds?.nodes > 0 && `${count(head.holds.nodes, "node")} on hold, which swimlet will not mark: ${Object.keys(head.holds.first).slice(0, 5).join(", ")}${head.holds.nodes > 5 ? " and others" : ""}.`;
  const isOdd = down.length > 0 || held || unknown || flaps || unready || counts.notReady > 0 || counts.unseen * 2 > counts.all || counts.cutOff > 0;
  return message(isOdd ? "odd" : "good", "Working", summary, unknown, suspected, unseen, unready, held, flaps);
}

function nodes({ counts, hasAccounts }) {
  const down = counts.down + counts.held;
  if (!hasAccounts) return "The leader does not say which nodes are down";
  if (down > 0) return `${number(down)} of ${count(counts.all, "node")} ${down === 1 ? "is" : "are"} down`;
  if (counts.cutOff > 0) return `${number(counts.cutOff)} of ${count(counts.all, "node")} cut off from peers`;
  if (counts.notReady > 0) return `${number(counts.notReady)} of ${count(counts.all, "node")} ${counts.notReady === 1 ? "is" : "are"} not Ready`;
  return counts.all === 0 ? "The API server has no Nodes" : `No node is down (${number(counts.all)} in total)`;
}
