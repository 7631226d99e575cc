import { expect, test } from 'vitest';
import { bytes, cores, duration, quantity } from './format';

test.each([
  ['250m', 0.25],
  ['2', 2],
  ['1.5Gi', 1.5 * 2 ** 30],
  ['1k', 1000],
  ['4Ki', 4096],
  ['1e3', 1000],
  ['500000000n', 0.5],
  [undefined, 0],
])('the quantity %s is %d', (text, value) => expect(quantity(text)).toBeCloseTo(value));

test('values take their largest unit', () => {
  expect([0, 1536, 300 * 2 ** 20].map(bytes)).toEqual(['0 B', '1.5 KiB', '300 MiB']);
  expect([0, 0.0001, 700 * 0.001, 1.5].map(cores)).toEqual(['0', '1m', '700m', '1.5']);
  expect([-3, 119, 120, 7200, 172_800].map(duration)).toEqual(['0s', '119s', '2m', '2h', '2d']);
});
