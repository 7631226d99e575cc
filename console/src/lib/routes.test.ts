import { expect, test } from 'vitest';
import { apiPath, kubectl } from './resource';
import { ROUTES, match, namespaceIn, objectPath } from './routes';

test('routes and pages correspond', () => {
  const files = Object.keys(import.meta.glob('../pages/*/*Page.svelte'));
  expect(new Set(files)).toEqual(
    new Set(Object.values(ROUTES).map((page) => `../pages/${page}.svelte`)),
  );
});

test.each([
  ['v1/pods', 'shop', 'pods/PodPage'],
  ['v1/nodes', undefined, 'nodes/NodePage'],
  ['batch/v1/jobs', 'shop', 'workloads/WorkloadPage'],
  ['v1/secrets', 'shop', 'resources/ObjectPage'],
  ['example.com/v1/pods', undefined, 'resources/ObjectPage'],
])('an object of %s leads to its page', (resource, namespace, page) => {
  const found = match(objectPath({ resource, namespace, name: 'a:<b> c' }));
  expect([found?.page, found?.parameters.namespace, found?.parameters.name]).toEqual([
    page,
    namespace,
    'a:<b> c',
  ]);
});

test.each(['/nothing', '/nodes/%zz', '/nodes/a%2Fproxy', '/nodes/%2E%2E', '/nodes/a%3Fb'])(
  '%s has no page',
  (path) => {
    expect(match(path)).toBeUndefined();
  },
);

test('a link chooses a namespace only by a name', () => {
  expect(namespaceIn('shop-2')).toBe('shop-2');
  for (const text of [undefined, '..', 'a b', 'a\n', 'a\x7f']) expect(namespaceIn(text)).toBe('');
});

test('a subresource follows the name', () => {
  expect(apiPath('v1/pods/log', 'shop', 'web')).toBe('/api/v1/namespaces/shop/pods/web/log');
  expect(apiPath('apps/v1/deployments', '')).toBe('/apis/apps/v1/deployments');
});

test('a command quotes the words that a shell would read', () => {
  expect(kubectl(undefined, 'get', 'a\x1bb')).toBe(`kubectl get 'a'$'\\u001b''b'`);
  expect(kubectl('shop', 'get', "a'$(b)", '')).toBe(`kubectl -n shop get 'a'\\''$(b)' ''`);
});

test('no backslash in a command escapes a quote in fish', () => {
  expect(kubectl(undefined, "a\\';b\\")).toBe(String.raw`kubectl 'a'\\''\'';b'\\''`);
  expect(kubectl(undefined, 'a\\.b')).toBe(String.raw`kubectl 'a\.b'`);
});
