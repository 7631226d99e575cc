import { expect, test } from 'vitest';

import { inOrder, isInOrder, refilled, type Slots } from './slots';

type Named = Slots<{ uid: string }>;

function fill(before: Named, uids: string, focused?: string): Named {
  const rows = uids.split('').map((uid) => ({ uid }));
  return refilled(before, rows, focused);
}

const uids = ({ rows }: Named) => rows.map((row) => row.uid).join('');
const abc = () => fill({ keys: [], rows: [], positions: [] }, 'abc');

test.each([
  ['xab', 'abx', [1, 2, 0]],
  ['cab', 'abc', [1, 2, 0]],
  ['xyabc', 'abcxy', [2, 3, 4, 0, 1]],
  ['bx', 'xb', [1, 0]],
  ['', '', []],
])('rows %s stay in their elements as %s', (wanted, elements, positions) => {
  const slots = fill(abc(), wanted);
  expect([uids(slots), slots.positions]).toEqual([elements, positions]);
  expect(uids(inOrder(slots))).toBe(wanted);
  expect(isInOrder(inOrder(slots).positions)).toBe(true);
});

test('new row takes over an element, but not the focused one', () => {
  const before = abc();
  expect(fill(before, 'xab').keys).toEqual(before.keys);
  expect(fill(before, 'xab', 'c').keys).not.toContain(before.keys[2]);
});

test('sorting keeps each row with its element', () => {
  const before = abc();
  const [a, b, c] = before.keys;
  expect(inOrder(fill(before, 'xab')).keys).toEqual([c, a, b]);
});

test('changes within the rows do not postpone the sorting', () => {
  const before = fill(abc(), 'xab');
  expect(fill(before, 'xab').positions).toBe(before.positions);
});
