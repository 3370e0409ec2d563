// The recorded incidents, in the words of `swimlet history`.

import { command } from "./command.js";
import { describeError, request } from "./request.js";
import { element } from "./text.js";

const EVERY_MS = 10_000;
/** Longer than the command waits for the leader and then for the API server. */
const ANSWER_WITHIN_MS = 30_000;
const ROWS_MAX = 50;

export async function watchIncidents(list, body) {
  for (let shown; ; await new Promise((done) => setTimeout(done, EVERY_MS))) {
    if (document.hidden) continue;
    const { value, error } = await request("history", ANSWER_WITHIN_MS);
    const { rows, summary = [] } = value ?? {};
    if (rows?.length > ROWS_MAX) summary.push(["Note", `the latest ${ROWS_MAX} are shown; ${command("history")} lists more`]);
    const lines = error ? [describeError(error)] : summary.map(([label, text]) => `${label}: ${text}`);
    list.replaceChildren(...lines.map((line) => element("li", {}, line)));
    // The rows outlast a failed request. Replacing equal ones would clear a selection.
    if (!rows || shown === JSON.stringify(rows)) continue;
    shown = JSON.stringify(rows);
    body.parentElement.hidden = rows.length === 0;
    const latest = rows.slice(-ROWS_MAX).reverse();
    body.replaceChildren(...latest.map((cells) => element("tr", {}, ...cells.map((cell) => element("td", {}, cell)))));
  }
}
