// The elements of a live table's rows. Building or moving a row's element leaves several times as much garbage as
// changing its texts. So a new row reuses, in place, the element of a row that has left.

/** Each array has an entry for each element, in the document's order. */
export interface Slots<R> {
  keys: number[];
  rows: R[];
  /** The rows' places in the window. The array keeps its identity while its content stays the same. */
  places: number[];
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
  const arrivals = rows.map((_, place) => place).filter((place) => !kept.includes(place));
  const slots: Slots<R> = { keys: [], rows: [], places: [] };
  const fill = (key: number, place = -1) => {
    const row = place < 0 ? undefined : rows[place];
    if (!row) return;
    slots.keys.push(key);
    slots.rows.push(row);
    slots.places.push(place);
  };
  before.keys.forEach((key, index) => {
    const isFree = kept[index] === -1 && before.rows[index]?.uid !== focused;
    fill(key, isFree ? arrivals.shift() : kept[index]);
  });
  for (const place of arrivals) fill(++lastKey, place);
  const isUnmoved =
    slots.places.length === before.places.length &&
    slots.places.every((place, index) => place === before.places[index]);
  return isUnmoved ? { ...slots, places: before.places } : slots;
}

export function isInOrder(places: number[]): boolean {
  return places.every((place, index) => place === index);
}

export function inOrder<R>({ keys, rows, places }: Slots<R>): Slots<R> {
  const sorted = <V>(values: V[]) => places.map((_, place) => values[places.indexOf(place)] as V);
  return { keys: sorted(keys), rows: sorted(rows), places: sorted(places) };
}
