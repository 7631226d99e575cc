// The entries of the map, from the nodes' views.

import { count } from '../../lib/format';
import {
  agents,
  ask,
  askAll,
  socketAddress,
  type Backend,
  type Frontend,
  type OnNode,
  type Route,
  type Service,
} from '../../lib/views';
import { NO_BACKEND, isService, podBox, type Entry } from './paths';
import { requestFor, type Question } from './trace';

/** A rate is the mean over this time, so that a rare error does not make the map blink. */
const METER_MS = 15_000;
/** A route's pods cost a request for each object and node. */
const DETAILS_MAX = 48;

export interface Sample {
  timeMs: number;
  services: OnNode<Service[]>[];
  routes: OnNode<Route[]>[];
}

/** Turns a counter into a rate, by its value in an earlier sample. */
export type Meter = (key: string, total: number) => number;

/** Each call starts a sample. A counter that is new, or that was reset, has the rate 0. */
export function meters(): (timeMs: number) => Meter {
  let samples: { timeMs: number; totals: Map<string, number> }[] = [];
  return (timeMs) => {
    const earlier = samples.filter(
      (one, index) => timeMs - one.timeMs <= METER_MS || index === samples.length - 1,
    );
    const totals = new Map<string, number>();
    samples = [...earlier, { timeMs, totals }];
    return (key, total) => {
      totals.set(key, total);
      const before = earlier.find((one) => (one.totals.get(key) ?? Infinity) <= total);
      if (!before) return 0;
      return (
        ((total - (before.totals.get(key) ?? total)) * 1000) / Math.max(1, timeMs - before.timeMs)
      );
    };
  };
}

function grouped<T>(
  replies: OnNode<T[]>[],
  keyOf: (item: T) => string,
): [OnNode<T>, ...OnNode<T>[]][] {
  const groups = new Map<string, [OnNode<T>, ...OnNode<T>[]]>();
  for (const { node, body: items } of replies) {
    for (const body of items) {
      const group = groups.get(keyOf(body));
      if (group) group.push({ node, body });
      else groups.set(keyOf(body), [{ node, body }]);
    }
  }
  return [...groups.values()];
}

function mainFrontend({ frontends }: Service): Frontend | undefined {
  const of = (scope: string) => frontends.find((one) => one.scope === scope);
  return of('external') ?? of('nodePort') ?? frontends[0];
}

/** A backend without a pod has its address as its name. */
function podName(name: string | null, address: string): string | undefined {
  return name && !name.includes(':') && name !== address && !address.startsWith(`${name}:`)
    ? name
    : undefined;
}

function serviceEntry(seen: [OnNode<Service>, ...OnNode<Service>[]], meter: Meter): Entry[] {
  const service = seen[0].body;
  const main = mainFrontend(service);
  if (!service.name || !main) return [];
  const [namespace = '', name = ''] = service.name.split(/[/:]/);
  const isPublic = main.scope !== 'cluster';
  const hops = seen.map(({ node, body }) => {
    const frontend = mainFrontend(body) ?? main;
    const protocol = String(frontend.protocol).toLowerCase();
    const nodeOf = (backend: Backend) => (backend.node === 'local' ? node : backend.node);
    const question = (backend?: Backend): Question | undefined => {
      if (isPublic) {
        const [address = ''] = frontend.address.split('/');
        return {
          kind: 'packet',
          node,
          address,
          port: frontend.port,
          protocol,
          backend: backend?.address,
        };
      }
      const to = backend ?? body.backends.find((one) => one.state === 'active');
      return (
        to && {
          kind: 'socket',
          node,
          namespace,
          protocol,
          vpcs: body.frontends.map((one) => one.vpc),
          to: { address: to.address, node: nodeOf(to) ?? undefined },
          port: to.port,
        }
      );
    };
    const rates = {
      packets: body.packetsPerSecond,
      connections: body.connectionsPerSecond,
      drops: meter(`${node} ${body.id}`, body.drops),
    };
    const isEntrance =
      body.frontends.some((one) => one.announcedHere) || Object.values(rates).some(Boolean);
    const backends = body.backends.filter((one) => isEntrance || one.node === 'local');
    const pods = backends.map((backend) => ({
      box: {
        ...podBox(
          namespace,
          backend.isServer || backend.name === nodeOf(backend)
            ? undefined
            : podName(backend.name, backend.address),
          backend.address,
          nodeOf(backend),
        ),
        problem: backend.state === 'active' ? undefined : backend.state,
      },
      rates: { packets: backend.packetsPerSecond, connections: backend.connectionsPerSecond },
      facts: [
        {
          subject: 'share',
          text: `${Math.round(backend.share * 100)} % of the table of ${service.name}; the backend is ${backend.state}`,
        },
        ...(backend.mode
          ? [{ subject: 'mode', text: `${backend.mode}: ${backend.modeReason}` }]
          : []),
      ],
      question: question(backend),
    }));
    const facts = Object.entries(body.dropsByReason).map(([reason, packets]) => ({
      subject: 'dropped',
      text: `${count(packets)} so far for ${reason}`,
    }));
    return { name: node, rates, facts, pods, question: question(), isEntrance };
  });
  // Every node has every service. An idle one is drawn through the nodes of its pods.
  const entrances = hops.filter((hop) => hop.isEntrance);
  const hosts = hops.filter((hop) => hop.pods.length > 0);
  const box = {
    id: `service/${service.name}/${service.id}`,
    title: service.name.replace(/:$/, ''),
    detail:
      main.scope === 'nodePort'
        ? `node port ${main.port}`
        : `${isPublic ? 'VIP ' : ''}${socketAddress(main.address, main.port)}`,
    problem: seen.some(({ body }) => body.backends.some((one) => one.state === 'active'))
      ? undefined
      : NO_BACKEND,
    target: { resource: 'v1/services', namespace, name },
  };
  const services = [{ name: `${namespace}/${name}`, weight: 1 }];
  return [{ box, isPublic, services, nodes: entrances.length > 0 ? entrances : hosts }];
}

function routeResource(kind: string): string {
  return kind === 'Ingress'
    ? 'networking.k8s.io/v1/ingresses'
    : `gateway.networking.k8s.io/v1/${kind.toLowerCase()}s`;
}

function routeEntry(seen: [OnNode<Route>, ...OnNode<Route>[]], meter: Meter): Entry {
  const route = seen[0].body;
  const [namespace = '', name = ''] = route.object.split('/');
  const hops = seen.map(({ node, body }) => {
    const question: Question = { kind: 'request', node, ...requestFor(body) };
    const pods = body.backends
      .flatMap((backend) => backend.endpoints ?? [])
      .map((endpoint) => {
        const key = `${node} ${endpoint.name} ${endpoint.address}`;
        return {
          box: {
            ...podBox(
              namespace,
              podName(endpoint.name, endpoint.address),
              endpoint.address,
              endpoint.node,
            ),
            problem: endpoint.ejectedBy.length > 0 ? 'ejected' : undefined,
          },
          rates: {
            requests: meter(`${body.key} ${key}`, endpoint.requests),
            errors: meter(`${body.key} ${key} failed`, endpoint.failures),
          },
          facts: [
            {
              subject: 'attempts',
              text: `${count(endpoint.requests)} so far, of which ${count(endpoint.failures)} failed`,
            },
          ],
          question,
          counter: `${key} ${endpoint.requests}`,
        };
      });
    const rates = {
      requests: body.traffic.requestsPerSecond,
      errors: meter(`${node} ${body.key}`, body.traffic.statuses[4] ?? 0),
    };
    return { name: node, rates, pods, question };
  });
  const busy = hops.filter((hop) => hop.rates.requests > 0 || hop.rates.errors > 0);
  const title = `${route.hosts.join(',')} ${route.matches.join(',')}`.trim();
  const box = {
    id: `route/${route.key}`,
    title,
    detail: `${route.kind} ${route.object}`,
    figure: route.status ? `answers ${route.status}` : undefined,
    problem: (route.status ?? 0) >= 500 ? `answers ${route.status}` : undefined,
    target: { resource: routeResource(route.kind), namespace, name },
  };
  const services = route.backends.map(({ name, weight }) => ({
    // An Ingress describes its missing Service in words.
    name: name?.includes('/') ? name.split(':')[0] : undefined,
    weight,
  }));
  // Any proxy could serve an idle route, and three show that well enough.
  return { box, isPublic: true, services, nodes: busy.length > 0 ? busy : hops.slice(0, 3) };
}

/** An empty `namespace` means all. */
export function entriesOf(sample: Sample, namespace: string, meter: Meter): Entry[] {
  const routes = grouped(sample.routes, (route) => route.key).map((seen) =>
    routeEntry(seen, meter),
  );
  const services = grouped(sample.services, (service) => String(service.id)).flatMap((seen) =>
    serviceEntry(seen, meter),
  );
  return [...routes, ...services].filter(
    (entry) => !namespace || entry.box.target?.namespace === namespace,
  );
}

/** Asks all nodes, or only `node`. The routes that `detailed` selects also get their pods. */
export async function takeSample(
  node: string,
  detailed: (sample: Sample) => Entry[],
  signal: AbortSignal,
) {
  const all = await agents(signal);
  const asked = all.filter((one) => !node || one.node === node);
  const [services, routes] = await Promise.all([
    askAll('services', {}, signal, asked),
    // Older agents lack this view.
    askAll('http', {}, signal, asked).then(
      (responses) => responses.replies,
      () => [],
    ),
  ]);
  const sample: Sample = { timeMs: performance.now(), services: services.replies, routes };
  const shown = detailed(sample).filter((entry) => !isService(entry));
  const details = new Map(
    shown.flatMap(({ box: { target }, nodes }) =>
      nodes.map(({ name: node }, rank) => {
        const object = `${target?.namespace}/${target?.name}`;
        return [`${node} ${object}`, { node, object, rank }] as const;
      }),
    ),
  );
  // Each route gets its pods from one node before any gets them from a second.
  const wanted = [...details.values()].sort((a, b) => a.rank - b.rank).slice(0, DETAILS_MAX);
  await Promise.all(
    wanted.map(async ({ node, object }) => {
      const whole = await ask(node, 'http', { object }, signal).catch(() => []);
      const reply = routes.find((one) => one.node === node);
      if (reply)
        reply.body = reply.body.map((route) => whole.find((one) => one.key === route.key) ?? route);
    }),
  );
  return { sample, silent: services.silent, nodes: all.map((one) => one.node) };
}
