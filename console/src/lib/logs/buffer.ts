// The rows of a log view. It keeps the newest, and counts the lines that it has let go.

import { afterSequence, coloured, type Look } from './colours';
import { objectIn } from './json';
import { LEVELS, isSequel, levelOfObject, levelOfText, type Level } from './level';
import type { Line } from './search';

export interface Limits {
  rows: number;
  characters: number;
  /** A longer line continues in further rows, because browsers lay out very long rows slowly. */
  rowCharacters: number;
}

const LIMITS: Limits = { rows: 50_000, characters: 8_000_000, rowCharacters: 2000 };

export interface Entry {
  /** Its number among all rows, also those that are gone. */
  id: number;
  kind: 'line' | 'continued' | 'note';
  text: string;
  line?: Omit<Line, 'text'>;
  level?: Level;
  /** The whole line, if it is a JSON object. */
  json?: string;
  /** The colour that the line's earlier rows leave on. */
  look?: Look;
}

export class LogBuffer {
  entries: Entry[] = [];
  /** The lines and the rows that no longer fit. */
  skippedLines = 0;
  skippedRows = 0;
  lines = 0;
  /** The lines that it holds, by their level, and those that are JSON. */
  readonly counts = { debug: 0, info: 0, warning: 0, error: 0, json: 0 };
  readonly #limits: Limits;
  #characters = 0;
  readonly #runs = new Map<string, { uid: string; run: number; level?: Level }>();

  constructor(limits = LIMITS) {
    this.#limits = limits;
  }

  add({ text, ...line }: Line): void {
    const name = `${line.pod}/${line.container}`;
    const last = this.#runs.get(name);
    if (last && last.uid !== line.uid) this.note(`${line.pod} is a new pod from here on.`);
    else if (last && last.run < line.run) this.note(`${name} has restarted.`);
    const object = objectIn(text);
    const head = coloured(text.slice(0, this.#limits.rowCharacters)).text;
    const inherited = isSequel(head) ? last?.level : undefined;
    const level = object ? levelOfObject(object) : (levelOfText(head) ?? inherited);
    const json = object && text;
    this.#runs.set(name, { uid: line.uid, run: line.run, level });
    this.lines += 1;
    let start = 0;
    let look: Look | undefined;
    do {
      let end = afterSequence(text, start + this.#limits.rowCharacters);
      // A surrogate pair stays in one row.
      if ((text.codePointAt(end - 1) ?? 0) > 0xffff) end += 1;
      const part = text.slice(start, end);
      this.#push({ kind: start === 0 ? 'line' : 'continued', text: part, line, level, json, look });
      if (end < text.length) look = coloured(part, look).runs.at(-1)?.look;
      start = end;
    } while (start < text.length);
  }

  note(text: string): void {
    this.#push({ kind: 'note', text });
  }

  /** The notes, and the rows of at least this level. A line that is laid out as JSON needs only its first row. */
  rows(least: Level | undefined, isJsonLaidOut: boolean): readonly Entry[] {
    const wanted: (Level | undefined)[] = least ? LEVELS.slice(LEVELS.indexOf(least)) : [];
    return this.entries.filter(
      ({ kind, level, json }) =>
        (kind === 'note' || !least || wanted.includes(level)) &&
        !(kind === 'continued' && json && isJsonLaidOut),
    );
  }

  /** Lets the oldest rows go. It moves all others, so call it once for a batch. */
  trim(): void {
    let count = 0;
    for (const entry of this.entries) {
      const isOver =
        this.entries.length - count > this.#limits.rows ||
        this.#characters > this.#limits.characters;
      if (!isOver && entry.kind !== 'continued') break;
      this.#count(entry, -1);
      if (entry.kind === 'line') this.skippedLines += 1;
      count += 1;
    }
    this.entries.splice(0, count);
    this.skippedRows += count;
  }

  /** The rows as a file, in the format of `netctl logs`. */
  text(): string {
    const parts = this.entries.map(({ kind, line, text }) => {
      if (!line) return `\n# ${text}`;
      return kind === 'line' ? `\n${line.time} ${line.pod}/${line.container} ${text}` : text;
    });
    return `${parts.join('').slice(1)}\n`;
  }

  #push(row: Omit<Entry, 'id'>): void {
    const entry = { id: this.skippedRows + this.entries.length, ...row };
    this.entries.push(entry);
    this.#count(entry, 1);
  }

  #count({ kind, text, level, json }: Entry, sign: 1 | -1): void {
    this.#characters += sign * text.length;
    if (kind === 'line' && level) this.counts[level] += sign;
    if (kind === 'line' && json) this.counts.json += sign;
  }
}

/** The position of the first row whose id is at least `id`. */
export function indexOf(rows: readonly Entry[], id: number): number {
  let [low, high] = [0, rows.length];
  while (low < high) {
    const middle = (low + high) >> 1;
    if ((rows[middle]?.id ?? id) < id) low = middle + 1;
    else high = middle;
  }
  return low;
}
