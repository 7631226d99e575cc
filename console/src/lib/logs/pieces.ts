// Splits a row's text for display. Control characters become visible text, as `netctl logs` prints them.

export interface Piece {
  text: string;
  kind: 'plain' | 'match' | 'control';
}

/** Controls but the tab, and the characters that would reorder or break a row. */
const CONTROL = /((?!\t)[\p{Cc}\p{Bidi_Control}\u2028\u2029])/u;

/** `marked` must have the flag `g`. */
export function piecesOf(text: string, marked?: RegExp): Piece[] {
  const pieces: Piece[] = [];
  const add = (part: string, kind: Piece['kind']) => {
    part.split(CONTROL).forEach((piece, index) => {
      if (index % 2 === 1) pieces.push({ text: escaped(piece), kind: 'control' });
      else if (piece !== '') pieces.push({ text: piece, kind });
    });
  };
  let end = 0;
  for (const match of marked ? text.matchAll(marked) : []) {
    add(text.slice(end, match.index), 'plain');
    add(match[0], 'match');
    end = match.index + match[0].length;
  }
  add(text.slice(end), 'plain');
  return pieces;
}

/** A message with its control characters written as in a log's row. Line breaks stay. */
export function visible(message: string): string {
  const lines = message.split(/\r?\n/).map((line) => piecesOf(line).map(({ text }) => text));
  return lines.map((texts) => texts.join('')).join('\n');
}

function escaped(character: string): string {
  return `\\u${character.charCodeAt(0).toString(16).padStart(4, '0')}`;
}
