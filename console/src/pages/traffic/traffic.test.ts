import { readFileSync } from 'node:fs';
import { afterEach, expect, test, vi } from 'vitest';
import { askAll, type FlowRecord, type Replies, type Route } from '../../lib/views';
import { declaredEntries } from './declared';
import { dropRows } from './drops';
import { flowGraph, merged, portName } from './flows';
import { BOX_PX, layout, related, shortened } from './graph';
import { entriesOf, meters } from './measured';
import { chosen, pathGraph } from './paths';
import { requestFor, trace } from './trace';

/** The example replies, which the tests of lib/views hold to the Rust types. */
function replies<V extends keyof Replies>(view: V) {
  return ['node-1', 'node-2'].map((node) => {
    const file = new URL(`../../../../lib/views/tests/answers/${node}.json`, import.meta.url);
    return { node, body: (JSON.parse(readFileSync(file, 'utf8')) as Replies)[view] };
  });
}

function serve(respond: (url: URL) => unknown) {
  vi.stubGlobal('localStorage', { getItem: () => null });
  vi.stubGlobal('fetch', async (path: string) => {
    const body = respond(new URL(path, 'https://api.example'));
    return body instanceof Response ? body : Response.json(body);
  });
}

afterEach(() => void vi.unstubAllGlobals());

const { signal } = new AbortController();
const sample = () => ({ timeMs: 0, services: replies('services'), routes: [] });
const map = () => pathGraph(entriesOf(sample(), 'shop', () => 0));

test('a VIP leads through its nodes to its pods', () => {
  const { columns, edges } = map();
  expect(columns[0]?.boxes[0]).toMatchObject({
    title: 'shop/web:http',
    detail: 'VIP 198.18.100.1:80',
  });
  expect(edges.find((edge) => edge.id === 'node/node-1>pod/shop/web-2')).toMatchObject({
    label: '22 pkt/s',
    question: { kind: 'packet', node: 'node-1', address: '198.18.100.1', backend: '10.244.2.10' },
  });
  expect(columns[2]?.boxes.find((box) => box.title === 'web-3')?.problem).toBe('unhealthy');
});

test('the namespace and the filter select entries', () => {
  const entries = entriesOf(sample(), 'shop', () => 0);
  expect(entriesOf(sample(), 'other', () => 0)).toEqual([]);
  expect(chosen(entries, 'WEB-2 198.18')).toHaveLength(1);
  expect(chosen(entries, 'web-9')).toEqual([]);
});

test('only counters that grow have a rate', () => {
  const at = meters();
  expect(
    [
      [1, 50],
      [3, 60],
      [5, 60],
      [30, 60],
      [32, 2],
    ].map(([s = 0, total = 0]) => at(s * 1000)('a', total)),
  ).toEqual([0, 5, 2.5, 0, 0]);
});

test('current drops make an edge red, but no node', () => {
  expect(map().edges.some((edge) => edge.isFailing)).toBe(false);
  expect(pathGraph(entriesOf(sample(), '', () => 3)).edges[0]).toMatchObject({
    isFailing: true,
    label: '44 pkt/s, 3 drops/s',
  });
  const nodes = pathGraph(entriesOf(sample(), '', () => 3)).columns[1]?.boxes;
  expect(nodes?.map((box) => box.problem)).toEqual([undefined, undefined]);
});

const endpoint = {
  name: 'web-1',
  address: '10.244.1.10:8080',
  node: 'a',
  requests: 9,
  failures: 0,
  ejectedBy: [],
};
const route: Route = {
  key: 'one',
  kind: 'Ingress',
  object: 'shop/web',
  hosts: ['shop.example'],
  ports: [80],
  matches: ['/'],
  backends: [{ name: 'shop/web:80', weight: 1, endpoints: [endpoint] }],
  traffic: { requestsPerSecond: 2, statuses: [] },
};

test('routes that share a counter show its rate once', () => {
  const routes = [{ node: 'a', body: [route, { ...route, key: 'two' }] }];
  const graph = pathGraph(
    entriesOf({ timeMs: 0, services: [], routes }, '', (_, total) => (total ? 4 : 0)),
  );
  expect(graph.columns.map((column) => column.boxes.map((box) => box.figure))).toEqual([
    ['2 req/s', '2 req/s'],
    ['4 req/s'],
    ['4 req/s'],
  ]);
  expect(related(graph.edges, 'route/two').map((edge) => edge.from)).toEqual([
    'node/a',
    'route/two',
  ]);
});

test('all nodes count, and the later ones share a box', () => {
  const routes = Array.from({ length: 100 }, (_, index) => ({ node: `n${index}`, body: [route] }));
  const { columns } = pathGraph(entriesOf({ timeMs: 0, services: [], routes }, '', () => 0));
  expect(columns[0]?.boxes[0]?.figure).toBe('200 req/s');
  expect(columns[1]?.boxes).toHaveLength(12);
  expect(columns[1]?.boxes[11]).toMatchObject({ title: '89 other nodes', figure: '178 req/s' });
});

test.each([
  [{}, 'GET http://shop.example/'],
  [{ matches: ['POST =/cart +x-user'], ports: [80, 443] }, 'POST https://shop.example/cart'],
  [
    { matches: ['~^/v1/[0-9]+'], hosts: ['*.example'], ports: [8080] },
    'GET http://any.example:8080/v1/',
  ],
  [{ kind: 'TLSRoute', matches: [], hosts: ['*'], ports: [993] }, 'GET https://any.example:993/'],
])('a rule with %j is traced by %s', (change, expected) => {
  const { method, url } = requestFor({ ...route, ...change });
  expect(`${method} ${url}`).toBe(expected);
});

test('boxes stay inside the picture, and apart', () => {
  const { boxes, boxWidth, height } = layout(map(), 900);
  for (const box of boxes) {
    expect(box.x + boxWidth <= 900 && box.y + BOX_PX <= height).toBe(true);
    expect(boxes.filter((one) => one.x === box.x && Math.abs(one.y - box.y) < BOX_PX)).toEqual([
      box,
    ]);
  }
  expect(shortened('web-7d9c8b6f5-x2x4z', 11)).toBe('web-7…x2x4z');
});

test('the labels of edges that meet do not cover each other', () => {
  const box = (id: string) => ({ id, title: id, detail: '' });
  const clients = ['a', 'b', 'c', 'd', 'e', 'f'];
  const rest = { weight: 1, label: 'TCP 8080, 305 KiB', isFailing: false, origins: [], facts: [] };
  const columns = [clients, ['server']].map((ids) => ({ title: '', boxes: ids.map(box) }));
  const edges = clients.map((from) => ({ id: from, from, to: 'server', ...rest }));
  const heights = layout({ columns, edges, omitted: 0 }, 1000).edges.map((edge) => edge.labelAt.y);
  for (const y of heights) expect(heights.filter((one) => Math.abs(one - y) < 14)).toEqual([y]);
});

test('objects alone make a map without traces', () => {
  const metadata = {
    namespace: 'shop',
    name: 'web',
    labels: { 'kubernetes.io/service-name': 'web' },
  };
  const { columns, edges } = pathGraph(
    declaredEntries({
      services: [{ metadata, spec: { type: 'ClusterIP', clusterIP: '10.96.0.5' } }],
      slices: [
        {
          metadata,
          endpoints: [
            {
              addresses: ['10.244.1.10'],
              nodeName: 'a',
              targetRef: { kind: 'Pod', name: 'web-1' },
            },
          ],
        },
      ],
      ingresses: [{ metadata, spec: { defaultBackend: { service: { name: 'gone' } } } }],
    }),
  );
  expect(columns[0]?.boxes.map((box) => box.problem)).toEqual(['no backend', undefined]);
  expect(edges.map((edge) => [edge.to, edge.question])).toEqual([
    ['node/a', undefined],
    ['pod/shop/web-1', undefined],
  ]);
});

const flows = () => merged(replies('flow-history').flatMap(({ body }) => body.records));

test('a flow counts once, and a refused one only as denied', () => {
  const toDb = flows().filter((flow) => flow.to.name === 'statefulset/db' && flow.from.namespace);
  expect(
    toDb.map(({ from, isDenied, packets, bytes }) => [from.name, isDenied, packets, bytes]),
  ).toEqual([
    ['pod/debug', true, 3, 222],
    ['deployment/web', false, 18, 4900],
  ]);
  expect(flowGraph(toDb).edges.map((edge) => edge.isFailing)).toEqual([false, true]);
});

const record = (change: Partial<FlowRecord>): FlowRecord => ({
  ...(replies('flow-history')[0]?.body.records[0] as FlowRecord),
  ...change,
});

test("an allowed flow's last time is before its denial", () => {
  const [before, now] = ['2026-01-31T10:00:00Z', '2026-01-31T10:09:00Z'];
  const all = merged([
    record({ direction: 'egress', time: now }),
    record({ direction: 'ingress', time: before }),
    record({ direction: 'ingress', time: now, verdict: 'denied', packets: 3 }),
  ]);
  expect(all.map(({ isDenied, time }) => [isDenied, time])).toEqual([
    [true, now],
    [false, before],
  ]);
});

test("all nodes' DNS is one server", () => {
  const to = (name: string, port: number) => record({ to: { name }, protocol: 'UDP', port });
  const all = merged([
    to('node/a', 6453),
    to('node/b', 6453),
    to('node/a', 123),
    to('192.0.2.1', 6453),
  ]);
  expect(all.map((flow) => `${flow.to.name} ${portName(flow)} ${flow.packets}`)).toEqual([
    'DNS UDP 53 36',
    'node/a UDP 123 18',
    '192.0.2.1 UDP 6453 18',
  ]);
});

test('drops without a service have their own row', () => {
  const own = replies('drops').slice(0, 1);
  const rows = (namespace: string) =>
    dropRows(own, namespace)
      .filter((row) => row.reason === 'NoBackend')
      .map((row) => [row.service, row.packets]);
  expect(rows('')).toEqual([
    ['shop/web:http', 3],
    ['', 2],
  ]);
  expect(rows('shop')).toEqual([['shop/web:http', 3]]);
});

test('a view fails only if no node answers', async () => {
  const nodes = [
    { node: 'a', connected: true },
    { node: 'b', connected: true },
    { node: 'c', connected: false },
  ];
  serve((url) => (url.pathname.includes('/b/') ? new Response('gone', { status: 503 }) : []));
  expect(await askAll('drops', {}, signal, nodes)).toEqual({
    replies: [{ node: 'a', body: [] }],
    silent: ['b', 'c'],
  });
  await expect(askAll('drops', {}, signal, nodes.slice(1))).rejects.toThrow('gone');
});

test("a trace looks for a flow to the edge's pod", async () => {
  serve((url) => ({
    explanation: [],
    backend: { address: url.searchParams.get('from')?.endsWith('3') ? '10.0.0.2' : '10.0.0.1' },
  }));
  const question = {
    kind: 'packet',
    node: 'a',
    address: '198.18.100.1',
    port: 80,
    protocol: 'tcp',
  } as const;
  const found = await trace({ ...question, backend: '10.0.0.2' }, '192.0.2.7', signal);
  expect(found.command).toBe(
    'netctl trace --from 192.0.2.7:40003 --to 198.18.100.1:80 --syn --node a',
  );
  expect((await trace({ ...question, backend: '10.0.0.9' }, '192.0.2.7', signal)).remark).toContain(
    'other backends',
  );
});

test("a flow's trace continues on the server's node", async () => {
  serve(({ pathname, searchParams }) => {
    if (pathname.endsWith('/pods')) {
      const [name, nodeName] = searchParams.has('labelSelector') ? ['db-0', 'b'] : ['debug', 'a'];
      return { items: [{ metadata: { name }, spec: { nodeName } }] };
    }
    if (pathname.endsWith('/endpoints'))
      return [
        { name: 'shop/debug', address: '10.0.1.1', vpc: 7 },
        { name: 'shop/db-0', address: '10.0.2.1', vpc: 7 },
      ];
    const verdict =
      searchParams.get('frame') === 'ab' && searchParams.get('vpc') === '7' ? 'drop' : 'redirect';
    return { verdict, explanation: [], programs: [{ verdict, frame: { bytes: 'ab' } }] };
  });
  const flow = flows().find((one) => one.from.name === 'pod/debug');
  const account = flow && (await trace({ kind: 'flow', flow }, '', signal));
  expect(account?.steps.map((step) => [step.node, step.isDropped])).toEqual([
    ['a', false],
    ['b', true],
  ]);
  expect(account?.command).toBe('netctl trace --from-pod shop/debug --to shop/db-0:5432 --syn');
});
