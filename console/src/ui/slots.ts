// The elements of a live table's rows. Building or moving a row's element leaves several times as much garbage as
// changing its texts. So a new row reuses, in place, the element of a row that has left.

/** Each array has an entry for each element, in the document's order. */
export interface Slots<R> {
  keys: number[];
  rows: R[];
  /** The rows' positions in the window. The array keeps its identity while its content stays the same. */
  positions: number[];
}

let lastKey = 0;

/** The element of the `focused` row is never passed on, because the focus would go with it to another object. */
export function refilled<R extends { uid: string }>(
  before: Slots<R>,
  rows: readonly R[],
  focused?: string,
): Slots<R> {
  const uids = rows.map(({ uid }) => uid);
  const kept = before.rows.map(({ uid }) => uids.indexOf(uid));
  const arrivals = rows
    .map((_, position) => position)
    .filter((position) => !kept.includes(position));
  const slots: Slots<R> = { keys: [], rows: [], positions: [] };
  const fill = (key: number, position = -1) => {
    const row = position < 0 ? undefined : rows[position];
    if (!row) return;
    slots.keys.push(key);
    slots.rows.push(row);
    slots.positions.push(position);
  };
  before.keys.forEach((key, index) => {
    const isFree = kept[index] === -1 && before.rows[index]?.uid !== focused;
    fill(key, isFree ? arrivals.shift() : kept[index]);
  });
  for (const position of arrivals) fill(++lastKey, position);
  const isUnmoved =
    slots.positions.length === before.positions.length &&
    slots.positions.every((position, index) => position === before.positions[index]);
  return isUnmoved ? { ...slots, positions: before.positions } : slots;
}

export function isInOrder(positions: number[]): boolean {
  return positions.every((position, index) => position === index);
}

export function inOrder<R>({ keys, rows, positions }: Slots<R>): Slots<R> {
  const sorted = <V>(values: V[]) =>
    positions.map((_, position) => values[positions.indexOf(position)] as V);
  return { keys: sorted(keys), rows: sorted(rows), positions: sorted(positions) };
}
