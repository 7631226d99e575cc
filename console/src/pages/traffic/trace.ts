// Dry runs for the edges of the maps, as `netctl trace` makes them. They send nothing.

import { api, type ApiObject, type Query } from '../../lib/api';
import { apiPath, commandLine } from '../../lib/resource';
import { ask, socketAddress, type Line, type Peer, type Route, type Trace } from '../../lib/views';
import type { Flow } from './flows';

interface End {
  address: string;
  node?: string;
  /** `namespace/name`. */ pod?: string;
  vpc?: number;
}

export type Question =
  /** A client's packet to a VIP or a node port. */
  | {
      kind: 'packet';
      node: string;
      address: string;
      port: number;
      protocol: string;
      backend?: string;
    }
  | { kind: 'request'; node: string; url: string; method: string }
  /** A pod's connection to a ClusterIP, which its socket addresses to a backend. */
  | {
      kind: 'socket';
      node: string;
      namespace: string;
      vpcs: number[];
      to: End;
      port: number;
      protocol: string;
    }
  | { kind: 'flow'; flow: Flow };

export interface Account {
  steps: { node: string; isDropped: boolean; lines: Line[] }[];
  command?: string;
  remark?: string;
}

const SOURCE_PORT = 40_000;
const TRIES_MAX = 12;
const TRYING_MS_MAX = 3000;

const isV6 = (address: string) => address.includes(':');

/** A request that the rule's first match probably takes. */
export function requestFor({ kind, hosts, ports, matches }: Route): {
  url: string;
  method: string;
} {
  const words = (matches[0] ?? '/').split(' ');
  const method = /^[A-Z]+$/.exec(words[0] ?? '')?.[0];
  const written = words[method ? 1 : 0] ?? '/';
  const path = (written.startsWith('~') ? /\/[\w/-]*/ : /\/[^*]*/).exec(written)?.[0] ?? '/';
  const port = ports.includes(443) ? 443 : (ports[0] ?? 80);
  const scheme = kind === 'TLSRoute' || port % 1000 === 443 ? 'https' : 'http';
  const host = (hosts[0] ?? '*').replace(/^\*$/, 'any.example').replace('*', 'any');
  return {
    url: `${scheme}://${host}${port === 80 || port === 443 ? '' : `:${port}`}${path}`,
    method: method ?? 'GET',
  };
}

/** The value that the user may change before tracing again. */
export function inputOf(question: Question): { label: string; value: string } | undefined {
  if (question.kind === 'request') return { label: 'URL', value: question.url };
  if (question.kind !== 'packet') return undefined;
  return { label: "Client's address", value: isV6(question.address) ? '2001:db8::7' : '192.0.2.7' };
}

function step(node: string, trace: Trace): Account['steps'][number] {
  return { node, isDropped: trace.verdict === 'drop', lines: trace.explanation };
}

function opening(
  from: string,
  to: string,
  port: number | null,
  protocol: string,
  sourcePort = SOURCE_PORT,
) {
  const query = {
    from: socketAddress(from, port === null ? null : sourcePort),
    to: socketAddress(to, port),
    protocol,
    flags: protocol === 'tcp' ? 'syn' : '',
  };
  return {
    query,
    words: ['--to', query.to, ...(protocol === 'tcp' ? ['--syn'] : ['--proto', protocol])],
  };
}

async function fromOutside(
  question: Question & { kind: 'packet' },
  client: string,
  signal: AbortSignal,
): Promise<Account> {
  const { node, address, port, protocol, backend } = question;
  const deadline = Date.now() + TRYING_MS_MAX;
  // The client's port decides the backend, so try several to find a flow that takes this edge.
  for (let tries = 1; ; tries++) {
    const { query, words } = opening(
      client,
      address,
      protocol === 'icmp' ? null : port,
      protocol,
      SOURCE_PORT + tries,
    );
    const trace = await ask(node, 'trace', query, signal);
    const isElsewhere = !!backend && !!trace.backend && trace.backend.address !== backend;
    if (isElsewhere && tries < TRIES_MAX && Date.now() < deadline) continue;
    return {
      steps: [step(node, trace)],
      command: commandLine('netctl', 'trace', '--from', query.from, ...words, '--node', node),
      remark: isElsewhere
        ? "The flows that were tried go to other backends. Another client's address may take this edge."
        : undefined,
    };
  }
}

async function fromPod(
  from: End & { node: string },
  to: End,
  port: number | null,
  protocol: string,
  signal: AbortSignal,
): Promise<Account> {
  const { query, words } = opening(from.address, to.address, port, protocol);
  const first = await ask(from.node, 'trace', { ...query, vpc: from.vpc, pod: 'yes' }, signal);
  const steps = [step(from.node, first)];
  const last = first.programs.at(-1);
  if (last?.verdict === 'redirect' && to.node && to.node !== from.node) {
    const arriving: Query = { ...query, vpc: to.vpc ?? from.vpc, frame: last.frame.bytes };
    steps.push(step(to.node, await ask(to.node, 'trace', arriving, signal)));
  }
  if (to.pod && port !== null) words[1] = `${to.pod}:${port}`;
  return { steps, command: commandLine('netctl', 'trace', '--from-pod', from.pod ?? '', ...words) };
}

async function fromSocket(
  question: Question & { kind: 'socket' },
  signal: AbortSignal,
): Promise<Account> {
  const { node, namespace, vpcs, to, port, protocol } = question;
  const endpoints = await ask(node, 'endpoints', {}, signal);
  const able = endpoints.filter(
    (one) =>
      one.name &&
      vpcs.includes(one.vpc) &&
      one.address !== to.address &&
      isV6(one.address) === isV6(to.address),
  );
  const client = able.find((one) => one.name?.startsWith(`${namespace}/`)) ?? able[0];
  if (!client?.name)
    return {
      steps: [],
      remark: `Only pods use a ClusterIP, and ${node} has no other pod that could be the client.`,
    };
  const account = await fromPod({ ...client, node, pod: client.name }, to, port, protocol, signal);
  return {
    ...account,
    remark: `A pod's socket picks the backend when it connects, so no packet carries the ClusterIP. The client here is ${client.name}.`,
  };
}

/** The addresses of a peer: its own, or those of one of its running pods. */
async function endsOf(peer: Peer, signal: AbortSignal): Promise<End[]> {
  if (peer.address) return [{ address: peer.address }];
  const [kind, name] = peer.name.split('/');
  const labelSelector = Object.entries(peer.labels ?? {})
    .map((pair) => pair.join('='))
    .join(',');
  if (!peer.namespace || (kind !== 'pod' && !labelSelector)) return [];
  const query =
    kind === 'pod'
      ? { fieldSelector: `status.phase=Running,metadata.name=${name}` }
      : { fieldSelector: 'status.phase=Running', labelSelector, limit: 20 };
  const { items } = await api.get<{ items: ApiObject<{ nodeName?: string }>[] }>(
    apiPath('v1/pods', peer.namespace),
    { query, signal },
  );
  const found = items.find((one) => one.metadata.name.startsWith(name ?? '')) ?? items[0];
  const node = found?.spec?.nodeName;
  if (!node) return [];
  const pod = `${peer.namespace}/${found.metadata.name}`;
  const endpoints = await ask(node, 'endpoints', {}, signal);
  return endpoints
    .filter((one) => one.name === pod)
    .map(({ address, vpc }) => ({ address, vpc, node, pod }));
}

async function ofFlow(flow: Flow, signal: AbortSignal): Promise<Account> {
  const protocol = String(flow.protocol).toLowerCase().replace('icmpv6', 'icmp');
  const hasPort = ['tcp', 'udp', 'sctp'].includes(protocol) && flow.port !== null;
  if (protocol !== 'icmp' && !hasPort) {
    return { steps: [], remark: 'A trace needs ICMP, or one port of TCP, UDP or SCTP.' };
  }
  const [clients, servers] = await Promise.all([
    endsOf(flow.from, signal),
    endsOf(flow.to, signal),
  ]);
  const fits = (client: End) =>
    servers.find((server) => isV6(server.address) === isV6(client.address));
  const from = clients.find(fits);
  const to = from && fits(from);
  if (from?.node && to)
    return fromPod({ ...from, node: from.node }, to, flow.port, protocol, signal);
  if (!from || !to?.node) {
    return {
      steps: [],
      remark: `A trace needs a running pod or an address of ${(clients.length > 0 ? flow.to : flow.from).name}, and there is none.`,
    };
  }
  if (to.vpc)
    return {
      steps: [],
      remark: "A client outside reaches a tenant's pod through a VIP. Trace that VIP on the map.",
    };
  return fromOutside(
    { kind: 'packet', node: to.node, address: to.address, port: flow.port ?? 0, protocol },
    from.address,
    signal,
  );
}

async function ofRequest(
  { node, method }: Question & { kind: 'request' },
  url: string,
  signal: AbortSignal,
): Promise<Account> {
  const trace = await ask(node, 'http-trace', { url, method }, signal);
  const command = commandLine(
    'netctl',
    'trace',
    url,
    ...(method === 'GET' ? [] : ['-X', method]),
    '--node',
    node,
  );
  if (!trace) return { steps: [], command, remark: `${node} has no proxy now.` };
  const lines = [...trace.explanation, { subject: 'outcome', text: trace.outcome }];
  return { steps: [{ node, isDropped: (trace.status ?? 0) >= 400, lines }], command };
}

/** `input` is the value for `inputOf`. */
export function trace(question: Question, input: string, signal: AbortSignal): Promise<Account> {
  switch (question.kind) {
    case 'packet':
      return fromOutside(question, input, signal);
    case 'request':
      return ofRequest(question, input, signal);
    case 'socket':
      return fromSocket(question, signal);
    case 'flow':
      return ofFlow(question.flow, signal);
  }
}
