// netctl's views of the nodes. The types have the fields of lib/views that the console reads.

import { api, ApiError, asFailure, type Query } from './api';

/** The right to read this path stands for that to read all views. */
export const VIEWS = '/fairlead/v1/status';

export interface Frontend {
  address: string;
  port: number;
  protocol: string | number;
  vpc: number;
  scope: 'cluster' | 'external' | 'nodePort';
  announcedHere: boolean;
}

export interface Backend {
  name: string | null;
  address: string;
  port: number;
  /** `local` for the answering node. */
  node?: string | null;
  isServer?: boolean;
  mode?: string | null;
  modeReason?: string | null;
  state: string;
  share: number;
  packetsPerSecond?: number;
  connectionsPerSecond?: number;
}

export interface Service {
  id: number;
  /** `namespace/name:port`. */
  name: string | null;
  frontends: Frontend[];
  backends: Backend[];
  drops: number;
  dropsByReason: Record<string, number>;
  packetsPerSecond: number;
  bytesPerSecond: number;
  connectionsPerSecond: number;
}

export interface RouteEndpoint {
  name: string;
  address: string;
  node: string | null;
  requests: number;
  failures: number;
  ejectedBy: string[];
}

export interface Route {
  key: string;
  kind: string;
  /** `namespace/name`. */
  object: string;
  hosts: string[];
  ports: number[];
  matches: string[];
  /** The status, if the proxy answers every request itself. */
  status?: number | null;
  /** A name is `namespace/name:port`, or null if the rule refers to nothing usable. */
  backends: { name: string | null; weight: number; endpoints: RouteEndpoint[] | null }[];
  traffic: { requestsPerSecond: number; statuses: number[] };
}

export interface Peer {
  namespace?: string;
  name: string;
  address?: string;
  labels?: Record<string, string>;
}

export interface FlowRecord {
  time: string;
  direction: 'egress' | 'ingress';
  from: Peer;
  to: Peer;
  protocol: string | number | null;
  port: number | null;
  verdict: 'allowed' | 'audited' | 'denied';
  policies: string[];
  packets: number;
  bytes: number;
  replyPackets: number;
  replyBytes: number;
}

export interface Drops {
  reason: string;
  description: string;
  packets: number;
  services: { service: string | null; packets: number; last: Dropped | null }[];
  last: Dropped | null;
}
export interface Dropped {
  ageSeconds: number | null;
}
export interface Line {
  subject: string;
  text: string;
}

export interface Trace {
  verdict: string;
  backend: { address: string; port: number } | null;
  programs: { verdict: string; frame: { bytes: string } }[];
  explanation: Line[];
}

export interface Replies {
  services: Service[];
  http: Route[];
  'flow-history': {
    records: FlowRecord[];
    lostPackets: number;
    summarizedPackets: number;
    unreadable: string[];
  };
  drops: Drops[];
  endpoints: { vpc: number; name: string | null; address: string }[];
  trace: Trace;
  'http-trace': { status: number | null; outcome: string; explanation: Line[] } | null;
  status: {
    uplinks: {
      interface: number;
      name?: string | null;
      mac: string;
      mtu: number;
      xdp?: string | null;
    }[];
    maps: Record<string, { used: number; capacity: number }>;
    mapsBytes?: number;
  };
  images: { name: string; bytes: number | null; origin: string; inUse: boolean }[];
}

export interface OnNode<T> {
  node: string;
  body: T;
}

export interface Responses<T> {
  replies: OnNode<T>[];
  /** The nodes that gave no reply. */
  silent: string[];
}

let confinement = () => '';

/** While `namespace` gives a name, only that namespace's part of the views is asked for. Returns the undoing. */
export function confine(namespace: () => string): () => void {
  confinement = namespace;
  return () => {
    if (confinement === namespace) confinement = () => '';
  };
}

function nodesPath(): string {
  const namespace = confinement();
  return `/fairlead/v1${namespace && `/namespaces/${encodeURIComponent(namespace)}`}/nodes`;
}

export function ask<V extends keyof Replies>(
  node: string,
  view: V,
  query: Query,
  signal: AbortSignal,
): Promise<Replies[V]> {
  return api.get(`${nodesPath()}/${encodeURIComponent(node)}/${view}`, { query, signal });
}

/** The nodes by name, and whether their agents can be asked. */
export async function agents(signal: AbortSignal): Promise<{ node: string; connected: boolean }[]> {
  const all = confinement()
    ? (await api.get<string[]>(nodesPath(), { signal })).map((node) => ({ node, connected: true }))
    : await api.get<{ node: string; connected: boolean }[]>(VIEWS, { signal });
  return all.sort((a, b) => a.node.localeCompare(b.node, 'en', { numeric: true }));
}

const AT_ONCE = 16;

/** Asks `nodes`, or else all. It fails only if none of them answers. */
export async function askAll<V extends keyof Replies>(
  view: V,
  query: Query,
  signal: AbortSignal,
  nodes?: { node: string; connected: boolean }[],
): Promise<Responses<Replies[V]>> {
  nodes ??= await agents(signal);
  const waiting = nodes.filter((one) => one.connected).map((one) => one.node);
  const bodies = new Map<string, Replies[V]>();
  let failure = new ApiError(503, "No node's agent is connected.");
  const work = async () => {
    for (let node; !signal.aborted && (node = waiting.shift());) {
      try {
        bodies.set(node, await ask(node, view, query, signal));
      } catch (error) {
        failure = asFailure(error);
      }
    }
  };
  await Promise.all(Array.from({ length: AT_ONCE }, work));
  if (bodies.size === 0 && nodes.length > 0) throw failure;
  const names = nodes.map((one) => one.node);
  return {
    replies: names.flatMap((node) => {
      const body = bodies.get(node);
      return body === undefined ? [] : [{ node, body }];
    }),
    silent: names.filter((node) => !bodies.has(node)),
  };
}

/** `10.0.0.1:80`, `[fd00::1]:80`, or the address alone. */
export function socketAddress(address: string, port: number | null): string {
  if (port === null) return address;
  return address.includes(':') ? `[${address}]:${port}` : `${address}:${port}`;
}
