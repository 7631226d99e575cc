// Differences between texts, and between objects.

export interface Line {
  /** `…` stands for unchanged lines that are left out. */
  mark: ' ' | '+' | '-' | '…';
  text: string;
}

const CONTEXT = 3;
/** Beyond this size of the table, the changed part shows as replaced whole. */
const CELLS_MAX = 4_000_000;

const marked = (mark: Line['mark'], texts: string[]) => texts.map((text) => ({ mark, text }));

/** The changed lines with their context. Equal texts have none. */
export function diff(before: string, after: string): Line[] {
  if (before === after) return [];
  const split = (text: string) => (text ? text.replace(/\n$/, '').split('\n') : []);
  const [a, b] = [split(before), split(after)];
  const shorter = Math.min(a.length, b.length);
  let [head, tail] = [0, 0];
  while (head < shorter && a[head] === b[head]) head++;
  while (head + tail < shorter && a.at(-1 - tail) === b.at(-1 - tail)) tail++;
  const lines = [
    ...marked(' ', a.slice(0, head)),
    ...aligned(a.slice(head, a.length - tail), b.slice(head, b.length - tail)),
    ...marked(' ', a.slice(a.length - tail)),
  ];
  const isShown = lines.map((_, at) =>
    lines.slice(Math.max(0, at - CONTEXT), at + CONTEXT + 1).some(({ mark }) => mark !== ' '),
  );
  return lines.flatMap((line, at) =>
    isShown[at] ? [line] : at === 0 || isShown[at - 1] ? marked('…', ['']) : [],
  );
}

/** Aligns by the longest common subsequence. */
function aligned(a: string[], b: string[]): Line[] {
  if (a.length * b.length > CELLS_MAX) return [...marked('-', a), ...marked('+', b)];
  const table = new Uint16Array((a.length + 1) * (b.length + 1));
  const common = (i: number, j: number) => table[i * (b.length + 1) + j] ?? 0;
  for (let i = a.length - 1; i >= 0; i--) {
    for (let j = b.length - 1; j >= 0; j--) {
      table[i * (b.length + 1) + j] =
        a[i] === b[j] ? common(i + 1, j + 1) + 1 : Math.max(common(i + 1, j), common(i, j + 1));
    }
  }
  const lines: Line[] = [];
  for (let i = 0, j = 0; i < a.length || j < b.length;) {
    const [old, next] = [a[i], b[j]];
    const mark =
      old === next
        ? ' '
        : next === undefined || (old !== undefined && common(i + 1, j) >= common(i, j + 1))
          ? '-'
          : '+';
    lines.push({ mark, text: (mark === '+' ? next : old) ?? '' });
    if (mark !== '+') i++;
    if (mark !== '-') j++;
  }
  return lines;
}

function isMap(value: unknown): value is Record<string, unknown> {
  return typeof value === 'object' && value !== null && !Array.isArray(value);
}

/** The JSON merge patch (RFC 7386) from one value to another, or undefined if they are equal. */
export function mergePatch(before: unknown, after: unknown): unknown {
  if (!isMap(before) || !isMap(after))
    return JSON.stringify(before) === JSON.stringify(after) ? undefined : (after ?? null);
  const [old, next] = [new Map(Object.entries(before)), new Map(Object.entries(after))];
  const changes = [...new Set([...old.keys(), ...next.keys()])]
    .map((key) => [key, mergePatch(old.get(key), next.get(key))])
    .filter(([, change]) => change !== undefined);
  return changes.length > 0 ? Object.fromEntries(changes) : undefined;
}
