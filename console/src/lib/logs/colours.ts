// Reads a terminal's colours and emphasis (SGR, ECMA-48 §8.3.117). Any other escape stays in the text.

/** A line can choose only among the theme's colours, so it can neither hide text nor make it unreadable. */
const HUES = ['grey', 'red', 'green', 'yellow', 'blue', 'magenta', 'cyan', undefined] as const;
type Hue = (typeof HUES)[number];

export interface Look {
  colour?: Hue;
  background?: Hue;
  bold?: boolean;
  faint?: boolean;
  italic?: boolean;
  underline?: boolean;
  inverse?: boolean;
}

/** A look lasts from `start` in the text without its sequences, until the next run. */
export interface Run {
  start: number;
  look: Look;
}

// eslint-disable-next-line no-control-regex -- the sequence begins with one
const SEQUENCE = /\u001b\[([\d;]{0,60})m/g;
const SEQUENCE_LENGTH_MAX = 63;

const SWITCHES: Partial<Record<number, Look>> = {
  1: { bold: true },
  2: { faint: true },
  3: { italic: true },
  4: { underline: true },
  7: { inverse: true },
  22: { bold: false, faint: false },
  23: { italic: false },
  24: { underline: false },
  27: { inverse: false },
  39: { colour: undefined },
  49: { background: undefined },
};

/** The nearest hue. The bits of its position in `HUES` are red, green and blue. */
function ofChannels(channels: number[]): Hue {
  const [most, least] = [Math.max(...channels), Math.min(...channels)];
  if (most - least < 40) return most < 200 ? 'grey' : undefined;
  return HUES[
    channels.reduce((bits, one, index) => bits | (Number(2 * one > most + least) << index), 0)
  ];
}

/** xterm's 256 colours: 16 named ones, a cube of six steps, and greys. */
function ofPalette(index: number): Hue {
  if (index < 16) return HUES[index % 8];
  if (index >= 232) return ofChannels([(index - 231) * 10]);
  const steps = [36, 6, 1].map((unit) => Math.floor((index - 16) / unit) % 6);
  return ofChannels(steps.map((step) => step && 55 + 40 * step));
}

/** Undefined if a parameter means something else, such as blinking or concealing. */
function changed(look: Look, parameters: string): Look | undefined {
  const codes = parameters.split(';').map(Number);
  for (let code; (code = codes.shift()) !== undefined;) {
    const [tens, digit] = [Math.floor(code / 10), code % 10];
    const side =
      tens === 3 || tens === 9 ? 'colour' : tens === 4 || tens === 10 ? 'background' : undefined;
    if (code === 0) look = {};
    else if (SWITCHES[code]) look = { ...look, ...SWITCHES[code] };
    else if (side && digit < 8) look = { ...look, [side]: HUES[digit] };
    else if (side && digit === 8 && tens < 5) {
      const wanted = { 5: 1, 2: 3 }[codes.shift() ?? 0];
      const values = codes.splice(0, wanted);
      if (values.length !== wanted) return undefined;
      look = { ...look, [side]: wanted === 1 ? ofPalette(values[0] ?? 0) : ofChannels(values) };
    } else return undefined;
  }
  return look;
}

/** The text without the sequences that it understands, and their effects. There is at least one run. */
export function coloured(written: string, first: Look = {}): { text: string; runs: Run[] } {
  const runs = [{ start: 0, look: first }];
  let [removed, look] = [0, first];
  const text = written.replace(SEQUENCE, (sequence, parameters: string, index: number) => {
    const next = changed(look, parameters);
    if (!next) return sequence;
    runs.push({ start: index - removed, look: (look = next) });
    removed += sequence.length;
    return '';
  });
  return { text, runs };
}

/** `end`, or the end of the sequence that a cut there would split. */
export function afterSequence(text: string, end: number): number {
  const from = Math.max(0, end - SEQUENCE_LENGTH_MAX);
  for (const match of text.slice(from, end + SEQUENCE_LENGTH_MAX).matchAll(SEQUENCE)) {
    const start = from + match.index;
    if (start < end && end < start + match[0].length) return start + match[0].length;
  }
  return end;
}

/** The names of the classes that draw a look. A background is only a tint, with the text in its hue. */
export function classesOf({
  colour,
  background,
  faint,
  inverse,
  bold,
  italic,
  underline,
}: Look): string {
  const hue = background === 'grey' ? colour : (background ?? colour);
  return [
    hue ?? (faint && 'grey'),
    (background || inverse) && 'tinted',
    bold && 'bold',
    italic && 'italic',
    underline && 'underline',
  ]
    .filter(Boolean)
    .join(' ');
}
