// Requests to the dashboard command.

/** Longer than the command normally waits for an aggregator or the API server. */
const ANSWER_WITHIN_MS = 15_000;

/** Returns `{ value }` or `{ error }`. An error is an `UpstreamError` of `upstream.rs`, or has the state `exited`. */
export async function request(path, limit = ANSWER_WITHIN_MS) {
  const signal = AbortSignal.timeout(limit);
  try {
    const response = await fetch(path, { signal });
    if (response.ok) return { value: await response.json() };
    if (response.status === 502) return { error: await response.json() };
    return { error: { state: "retrying", why: (await response.text()).trim() } };
  } catch {
    // A command that has exited refuses the connection at once.
    return { error: signal.aborted ? { state: "retrying", why: "the API server is slow to respond" } : { state: "exited" } };
  }
}

/** Describes an error in one line. */
export function describeError({ state, why }) {
  if (state === "exited") return "The dashboard command has exited.";
  if (state === "lost") return "Looking for the new leader.";
  return `${state === "retrying" ? "Retrying" : "Request failed"}: ${why}.`;
}
