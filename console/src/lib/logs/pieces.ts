// Splits a row's text for display. Colours become classes, and other control characters visible text.

import { classesOf, coloured, type Look } from './colours';

export interface Piece {
  text: string;
  kind: 'plain' | 'match' | 'control';
  /** The classes of its colour and emphasis. */
  look: string;
}

/** Controls but the tab, and the characters that would reorder or break a row. */
const CONTROL = /((?!\t)[\p{Cc}\p{Bidi_Control}\u2028\u2029])/u;

/** `marked` must have the flag `g`. It finds a text even if its colour changes in between. */
export function piecesOf(written: string, marked?: RegExp, first?: Look): Piece[] {
  const { text, runs } = coloured(written, first);
  const matches = marked ? [...text.matchAll(marked)] : [];
  // A match lasts from an even position to the next.
  const borders = matches.flatMap((match) => [match.index, match.index + match[0].length]);
  const pieces: Piece[] = [];
  let passed = 0;
  runs.forEach((run, index) => {
    const [look, end] = [classesOf(run.look), runs[index + 1]?.start ?? text.length];
    for (let start = run.start; start < end;) {
      while ((borders[passed] ?? Infinity) <= start) passed += 1;
      const part = text.slice(start, Math.min(end, borders[passed] ?? end));
      part.split(CONTROL).forEach((piece, position) => {
        if (position % 2 === 1) pieces.push({ text: escaped(piece), kind: 'control', look: '' });
        else if (piece !== '')
          pieces.push({ text: piece, kind: passed % 2 ? 'match' : 'plain', look });
      });
      start += part.length;
    }
  });
  return pieces;
}

/** A message with all its control characters written out. Line breaks stay. */
export function visible(message: string): string {
  const written = (line: string) =>
    line.split(CONTROL).map((piece, position) => (position % 2 === 1 ? escaped(piece) : piece));
  return message
    .split(/\r?\n/)
    .map((line) => written(line).join(''))
    .join('\n');
}

function escaped(character: string): string {
  return `\\u${character.charCodeAt(0).toString(16).padStart(4, '0')}`;
}
