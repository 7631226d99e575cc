import { expect, test } from 'vitest';
import { targetOf } from './ports';
import { curvesOf, quantile } from './requests';
import {
  addressOf,
  parentStatusOf,
  isValidFor,
  accessPointsOf,
  rulesOf,
  urlsTo,
  using,
  type Gateway,
  type Ingress,
  type Route,
  type Service,
} from './rules';

const object = (kind: string, name: string) => ({
  apiVersion: '',
  kind,
  metadata: { name, namespace: 'shop' },
});
const status = { loadBalancer: { ingress: [{ ip: '2001:db8::1' }] } };

test.each([
  ['shop.example', '/cart', ['https://shop.example/cart']],
  ['plain.test', '/api(/|$)(.*)', ['http://plain.test/api']],
  ['plain.test', '/v1/.*', ['http://plain.test/v1/']],
  [undefined, '/', ['http://[2001:db8::1]/']],
  ['*.example', '/', []],
])('the Ingress rule %s %s has the URLs %o', (host, path, urls) => {
  const backend = { service: { name: 'web', port: { name: 'http' } } };
  const rules = [{ host, http: { paths: [{ path, pathType: 'Prefix', backend }] } }];
  const ingress: Ingress = {
    ...object('Ingress', 'shop'),
    spec: { rules, tls: [{ hosts: ['*.example'] }] },
    status,
  };
  expect(urlsTo(ingress, ['web'], [])).toEqual(urls);
  expect(urlsTo(ingress, ['other'], [])).toBeUndefined();
});

test("a route has its listeners' URLs, and shares by weight", () => {
  const listeners = [
    { name: 'http', protocol: 'HTTP', port: 80 },
    { name: 'https', protocol: 'HTTPS', port: 443, hostname: '*.example' },
    { name: 'admin', protocol: 'HTTP', port: 8000, hostname: 'admin.test' },
  ];
  const gateway: Gateway = { ...object('Gateway', 'front'), spec: { listeners } };
  const rule = {
    matches: [{ path: { type: 'Exact', value: '/a' }, method: 'GET' }],
    backendRefs: [{ name: 'web', weight: 3 }, { name: 'next' }],
  };
  const spec = {
    parentRefs: [{ name: 'front' }],
    hostnames: ['shop.example', 'shop.test'],
    rules: [rule],
  };
  const route: Route = { ...object('HTTPRoute', 'shop'), spec };
  expect(rulesOf(route, [gateway])).toMatchObject([
    {
      matches: ['GET exactly /a'],
      urls: ['http://shop.test/a', 'https://shop.example/a'],
      backends: [{ share: 0.75 }, { share: 0.25 }],
    },
  ]);
});

test('only a port of the web is a link', () => {
  const ports = [{ port: 8080 }, { port: 53, protocol: 'UDP' }];
  const service: Service = { ...object('Service', 'web'), spec: { ports }, status };
  expect(accessPointsOf(service).map(({ text, isUrl }) => [text, isUrl])).toEqual([
    ['http://[2001:db8::1]:8080/', true],
    ['web.shop:8080', false],
    ['[2001:db8::1]:53/UDP', false],
    ['web.shop:53/UDP', false],
  ]);
});

test('a search finds the users of all names', () => {
  expect([['web'], ['web-b', 'web', 'web-a'], ['a', 'b']].map(using)).toEqual([
    'uses=web',
    'uses=web',
    'uses=',
  ]);
});

test('an idle step has the rate 0, and neither errors nor times', () => {
  const counts = { statuses: [0, 45, 0, 0, 15], durations: [0, 60] };
  const curves = curvesOf({
    now: 680,
    stepSeconds: 30,
    boundsUs: [1000, 3000],
    steps: [
      [600, counts],
      [660, counts],
    ],
    silentNodes: 0,
  });
  expect(curves.times.slice(-3)).toEqual([600, 630, 660]);
  expect(curves.perSecond.slice(-3)).toEqual([2, 0, 3]);
  expect(curves.serverErrors.slice(-3)).toEqual([25, null, 25]);
  expect(curves.median.slice(-3)).toEqual([0.002, null, 0.002]);
});

test('a time beyond the last bound counts as that bound', () => {
  expect(quantile([1, 9], [1000], 0.95)).toBe(0.001);
});

test.each([
  [8080, { text: '8080' }],
  ['http', { text: 'http (8080)' }],
  [9090, { text: '9090', doubt: 'The pods declare only 8080.' }],
  ['web', { text: 'web', doubt: 'The pods declare only http.', isBroken: true }],
])('the targetPort %s is compared with the pods', (targetPort, expected) => {
  const ports = [{ name: 'http', containerPort: 8080 }];
  expect(targetOf({ port: 80, targetPort }, [{ name: 'web', ports }])).toEqual(expected);
});

test.each([
  [['*.shop.example'], 'www.shop.example', true],
  [['*.shop.example'], 'www.eu.shop.example', false],
  [['*.shop.example'], 'shop.example', false],
  [['*.shop.example'], '*.shop.example', true],
  [['Shop.Example'], 'shop.example', true],
  [[], 'shop.example', false],
])('a certificate for %o is valid for %s: %s', (names, host, isValid) => {
  expect(isValidFor(names, host)).toBe(isValid);
});

test("a Gateway does not answer for another namespace's with its name", () => {
  const parents = [{ parentRef: { kind: 'Gateway', namespace: 'shop', name: 'front' } }];
  const route: Route = { ...object('HTTPRoute', 'api'), status: { parents } };
  expect(parentStatusOf(route, { name: 'front' })).toBe(parents[0]);
  expect(parentStatusOf(route, { name: 'front', namespace: 'edge' })).toBeUndefined();
});

test("a route's hosts must resolve to its own Gateway", () => {
  const gateways = ['back', 'front'].map((name, index) => ({
    ...object('Gateway', name),
    status: { addresses: [{ value: `192.0.2.${index}` }] },
  }));
  const route: Route = { ...object('HTTPRoute', 'api'), spec: { parentRefs: [{ name: 'front' }] } };
  expect(addressOf(route, gateways)).toBe('192.0.2.1');
});
