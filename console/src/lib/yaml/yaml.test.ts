import { afterEach, expect, test, vi } from 'vitest';
import type { ApiObject } from '../api';
import { commit, edit, preview } from './change';
import { locationAt } from './cursor';
import { diff, mergePatch } from './diff';
import { fieldsAt } from './schema';
import { objectsIn, toYaml } from './text';

const HEAD = 'apiVersion: v1\nkind: Pod\nmetadata: {name: a}\n';
const TARGET = { resource: 'v1/secrets', namespace: 'shop', name: 'a' };
const secret = (data: object, resourceVersion?: string) =>
  ({
    apiVersion: 'v1',
    kind: 'Secret',
    metadata: { name: 'a', resourceVersion },
    data,
  }) as ApiObject;

/** Answers the next requests in order, and returns the list of those made. */
function respondWith(...objects: ApiObject[]) {
  const requests: { path: string; body?: string }[] = [];
  vi.stubGlobal('localStorage', { getItem: () => null });
  vi.stubGlobal('fetch', async (path: string, { body }: { body?: string }) => {
    requests.push({ path, body });
    return Response.json(objects.shift());
  });
  return requests;
}

afterEach(() => void vi.unstubAllGlobals());

test('scalars are read as kubectl reads them', () => {
  const [object] = objectsIn(`${HEAD}spec: {mode: 0644, flag: yes, day: 2024-01-02, time: 12:30}`);
  expect(object?.spec).toEqual({ mode: 420, flag: true, day: '2024-01-02', time: '12:30' });
});

test('strings that look like other values survive', () => {
  const spec = [
    'yes',
    'n',
    '0644',
    '1e3',
    '',
    'null',
    '2024-01-02T03:04:05Z',
    'a\r\nb\n',
    '\x1b[31m',
  ];
  expect(objectsIn(HEAD + toYaml({ spec }))[0]?.spec).toEqual(spec);
});

test.each([
  ['# nothing', 'no object'],
  [`${HEAD}---\nkind: Pod`, 'Object 2 needs apiVersion'],
  [`${HEAD}kind: Pod`, 'line 4'],
])('a bad manifest says where: %#', (text, message) =>
  expect(() => objectsIn(text)).toThrow(message),
);

test.each([
  ['abc', 'abc', ''],
  ['', 'ab', '+a,+b'],
  ['abcd', 'axcdy', ' a,-b,+x, c, d,+y'],
  ['abcdefghijk', 'abcdeghijk', '…, c, d, e,-f, g, h, i,…'],
])('the diff from "%s" to "%s"', (before, after, expected) => {
  const lines = diff([...before].join('\n'), [...after].join('\n'));
  expect(lines.map(({ mark, text }) => mark + text).join()).toBe(expected);
});

test('a merge patch has only the changes', () => {
  const before = { same: { a: [1] }, gone: 1, deep: { kept: 1, list: [1, 2] } };
  expect(mergePatch(before, { same: { a: [1] }, deep: { kept: 1, list: [1] }, added: {} })).toEqual(
    { gone: null, deep: { list: [1] }, added: {} },
  );
});

test.each([
  ['spec:\n  containers:\n  - name: a\n    ima|', ['spec', 'containers'], undefined],
  [
    'spec:\n  containers:\n    - ports:\n        - proto|col: TCP',
    ['spec', 'containers', 'ports'],
    'protocol',
  ],
  ['spec:\n  a:\n    b: 1\n\n# c: d\n  |', ['spec'], undefined],
])('the cursor finds its parents: %#', (body, parents, key) => {
  const text = `kind: Other\n---\n${HEAD}${body}`;
  expect(locationAt(text.replace('|', ''), text.indexOf('|'))).toEqual({
    apiVersion: 'v1',
    kind: 'Pod',
    parents,
    key,
  });
});

test('fields are found through references and lists', () => {
  const schemas = {
    Pod: {
      'x-kubernetes-group-version-kind': [{ group: '', version: 'v1', kind: 'Pod' }],
      properties: {
        ports: { type: 'array', items: { allOf: [{ $ref: '#/components/schemas/Port' }] } },
      },
    },
    Port: { required: ['open'], properties: { open: { type: 'boolean', description: 'Text.' } } },
  };
  expect(fieldsAt(schemas, 'v1', 'Pod', ['ports'])).toEqual([
    {
      name: 'open',
      type: 'boolean',
      description: 'Text.',
      required: true,
      values: ['true', 'false'],
    },
  ]);
  expect(fieldsAt(schemas, 'v1', 'Pod', ['other'])).toEqual([]);
});

test('an edit cannot rename its object', () => {
  expect(() => edit(TARGET, secret({}), [{ ...secret({}), metadata: { name: 'b' } }])).toThrow(
    'metadata.name',
  );
});

test('a preview is a dry run, and hides the values of a Secret', async () => {
  const [before, after] = [secret({ key: 'b2xk' }), secret({ key: 'bmV3' })];
  const requests = respondWith(before, after);
  const { lines } = await preview(edit(TARGET, before, [after]));
  expect(requests[1]?.path).toContain('dryRun=All');
  expect(lines.filter(({ mark }) => '+-'.includes(mark)).map(({ text }) => text.trim())).toEqual([
    'key: (hidden, old)',
    'key: (hidden, new)',
  ]);
});

test('a commit fails only if the reviewed fields have changed', async () => {
  const before = secret({ key: 'b2xk' }, '1');
  const reviewed = { change: edit(TARGET, before, [secret({})]), before, lines: [] };
  const requests = respondWith(secret({ key: 'eA==' }, '2'), secret({ key: 'b2xk' }, '3'), before);
  await expect(commit(reviewed)).rejects.toThrow('has changed');
  await commit(reviewed);
  expect(requests.flatMap(({ body }) => body ?? [])).toEqual([
    '{"data":{"key":null},"metadata":{"resourceVersion":"3"}}',
  ]);
});
