// Remembers how far a search has come, so that it can resume without showing a line twice.

import type { Line } from './search';

/** A search resumes this long before its latest line, because other nodes' lines and clocks may lag. */
const OVERLAP_MS = 60_000;

interface Position {
  time: string;
  /** The numbers of lines with this time: in all, and since the search was resumed. */
  shown: number;
  seen: number;
}

export class Progress {
  readonly #positions = new Map<string, Position>();
  /** The tail has left out the lines before this time, so they must not come later. */
  #earliest = '';
  #isResumed = false;

  /** Returns whether the line is new. */
  take(line: Line): boolean {
    const time = sortable(line.time);
    if (this.#positions.size === 0) this.#earliest = time;
    if (this.#isResumed && time < this.#earliest) return false;
    const position = this.#positions.get(line.node);
    if (!position || time > position.time) {
      this.#positions.set(line.node, { time, shown: 1, seen: 1 });
      return true;
    }
    // An older line is a repeat until the resumed search has reached the position. After that, it is merely late.
    if (time < position.time) return position.seen >= position.shown;
    position.seen += 1;
    const isNew = position.seen > position.shown;
    if (isNew) position.shown = position.seen;
    return isNew;
  }

  /** Returns the time to resume at, or nothing if there was no line. */
  rewind(): string | undefined {
    const positions = [...this.#positions.values()];
    if (positions.length === 0) return undefined;
    this.#isResumed = true;
    for (const position of positions) position.seen = 0;
    const latestMs = Math.max(...positions.map(({ time }) => Date.parse(time)));
    const time = sortable(new Date(latestMs - OVERLAP_MS).toISOString());
    return time > this.#earliest ? time : this.#earliest;
  }
}

/** The server leaves out a fraction's trailing zeros, and a `Date` would lose its nanoseconds. */
function sortable(time: string): string {
  return `${time.slice(0, 19)}.${time.slice(20, -1).padEnd(9, '0')}Z`;
}
