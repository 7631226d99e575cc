import { expect, test } from 'vitest';
import { valueOf } from './values';

test.each([
  ['Secret', 'w6Q=', 'ä'],
  ['Secret', '/w==', undefined],
  ['Secret', 'AA==', undefined],
  ['ConfigMap', 'w6Q=', 'w6Q='],
])("a %s's value %s is the text %s", (kind, key, text) => {
  expect(
    valueOf({ apiVersion: 'v1', kind, metadata: { name: 'a' }, data: { key } }, 'key').text,
  ).toBe(text);
});
