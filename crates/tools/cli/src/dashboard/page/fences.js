// The open fences. They come from the API server, so they stay current while no aggregator responds.

import { describeError, request } from "./request.js";
import { count, element, number, plain, span } from "./text.js";

const EVERY_MS = 3_000;
const ROWS_MAX = 50;

export class Fences {
  constructor({ root, note, table, body }) {
    Object.assign(this, { root, note, table, body });
  }

  async watch() {
    for (;;) {
      if (!document.hidden) {
        const { value, error } = await request("fences");
        if (value) this.#show(value);
        else this.note.textContent = plain(describeError(error));
      }
      await new Promise((done) => setTimeout(done, EVERY_MS));
    }
  }

  #show({ fences, error }) {
    const rows = fences.slice(0, ROWS_MAX);
    this.root.hidden = rows.length === 0 && !error;
    this.table.hidden = rows.length === 0;
    const stalled = fences.filter((fence) => fence.stalled).length;
    const more = fences.length > rows.length ? `; the first ${number(rows.length)} are shown` : "";
    this.note.textContent = plain(error ? `Unknown: ${error}.` : `${count(fences.length, "open fence")}, ${number(stalled)} stalled${more}`);
    // Replacing the rows would clear a selection, and they have commands to copy.
    const selection = getSelection();
    if (selection.isCollapsed || !this.body.contains(selection.anchorNode)) this.body.replaceChildren(...rows.map(row));
  }
}

function row(fence) {
  const cell = (textContent, className = "") => element("td", { textContent, className });
  return element(
    "tr",
    {},
    cell(fence.node),
    fence.stalled ? cell(`${fence.phase}, stalled`, "bad") : cell(fence.phase),
    cell(fence.since_s === null ? "" : span(fence.since_s * 1_000)),
    cell(`${fence.reason}: ${fence.message}`),
    cell(fence.next),
  );
}
