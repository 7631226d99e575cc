import { expect, test } from 'vitest';

import { withQuery } from './api';

test.each([
  ['/a', { x: '', y: null, z: undefined, n: 0, is: false }, '/a?n=0&is=false'],
  ['/a?b=1', { c: ['sh', '', '-c'] }, '/a?b=1&c=sh&c=-c'],
  ['/a', { q: 'a+b &?=#' }, '/a?q=a%2Bb+%26%3F%3D%23'],
  ['/a', { q: '😀\uD83D' }, '/a?q=%F0%9F%98%80%EF%BF%BD'],
])('%s with %o is %s', (path, query, expected) => {
  expect(withQuery(path, query)).toBe(expected);
});
