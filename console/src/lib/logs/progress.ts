// Remembers how far a search has come, so that it can resume without showing a line twice.

import type { Line } from './search';

/** A search resumes this long before its latest line, because other nodes' lines and clocks may lag. */
const OVERLAP_MS = 60_000;

interface Place {
  time: string;
  /** The numbers of lines with this time: in all, and since the search was resumed. */
  shown: number;
  seen: number;
}

export class Progress {
  readonly #places = new Map<string, Place>();
  /** The tail has left out the lines before this time, so they must not come later. */
  #earliest = '';
  #isResumed = false;

  /** Returns whether the line is new. */
  take(line: Line): boolean {
    const time = sortable(line.time);
    if (this.#places.size === 0) this.#earliest = time;
    if (this.#isResumed && time < this.#earliest) return false;
    const place = this.#places.get(line.node);
    if (!place || time > place.time) {
      this.#places.set(line.node, { time, shown: 1, seen: 1 });
      return true;
    }
    // An older line is a repeat until the resumed search has reached the place. After that, it is merely late.
    if (time < place.time) return place.seen >= place.shown;
    place.seen += 1;
    const isNew = place.seen > place.shown;
    if (isNew) place.shown = place.seen;
    return isNew;
  }

  /** Returns the time to resume at, or nothing if there was no line. */
  rewind(): string | undefined {
    const places = [...this.#places.values()];
    if (places.length === 0) return undefined;
    this.#isResumed = true;
    for (const place of places) place.seen = 0;
    const latestMs = Math.max(...places.map(({ time }) => Date.parse(time)));
    const time = sortable(new Date(latestMs - OVERLAP_MS).toISOString());
    return time > this.#earliest ? time : this.#earliest;
  }
}

/** The server leaves out a fraction's trailing zeros, and a `Date` would lose its nanoseconds. */
function sortable(time: string): string {
  return `${time.slice(0, 19)}.${time.slice(20, -1).padEnd(9, '0')}Z`;
}
