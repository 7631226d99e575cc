// The rows of a log view. It keeps the newest, and counts the lines that it has let go.

import type { Line } from './search';

export interface Limits {
  rows: number;
  characters: number;
  /** A longer line continues in further rows, because browsers lay out very long rows slowly. */
  rowCharacters: number;
}

const LIMITS: Limits = { rows: 50_000, characters: 8_000_000, rowCharacters: 2000 };

export interface Entry {
  kind: 'line' | 'continued' | 'note';
  text: string;
  line?: Omit<Line, 'text'>;
}

export class LogBuffer {
  entries: Entry[] = [];
  /** The lines and the rows that no longer fit. */
  skippedLines = 0;
  skippedRows = 0;
  lines = 0;
  readonly #limits: Limits;
  #characters = 0;
  readonly #runs = new Map<string, { uid: string; run: number }>();

  constructor(limits = LIMITS) {
    this.#limits = limits;
  }

  add({ text, ...line }: Line): void {
    const name = `${line.pod}/${line.container}`;
    const last = this.#runs.get(name);
    if (last && last.uid !== line.uid) this.note(`${line.pod} is a new pod from here on.`);
    else if (last && last.run < line.run) this.note(`${name} has restarted.`);
    this.#runs.set(name, { uid: line.uid, run: line.run });
    this.lines += 1;
    let start = 0;
    do {
      let end = start + this.#limits.rowCharacters;
      // A surrogate pair stays in one row.
      if ((text.codePointAt(end - 1) ?? 0) > 0xffff) end += 1;
      this.#push(start === 0 ? 'line' : 'continued', text.slice(start, end), line);
      start = end;
    } while (start < text.length);
  }

  note(text: string): void {
    this.#push('note', text);
  }

  /** Lets the oldest rows go. It moves all others, so call it once for a batch. */
  trim(): void {
    let count = 0;
    for (const entry of this.entries) {
      const isOver =
        this.entries.length - count > this.#limits.rows ||
        this.#characters > this.#limits.characters;
      if (!isOver && entry.kind !== 'continued') break;
      this.#characters -= entry.text.length;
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

  #push(kind: Entry['kind'], text: string, line?: Entry['line']): void {
    this.entries.push({ kind, text, line });
    this.#characters += text.length;
  }
}
