// The rules of Ingresses and routes in one shape, and the addresses at which they and Services answer.

import type { ApiObject, Condition } from '../api';
import { socketAddress } from '../views';

export const SERVICES = 'v1/services';
export const INGRESSES = 'networking.k8s.io/v1/ingresses';
export const GATEWAY_API = 'gateway.networking.k8s.io/v1';
export const GATEWAYS = `${GATEWAY_API}/gateways`;
export const ROUTE_KINDS = ['http', 'grpc', 'tls', 'tcp', 'udp'].map(
  (protocol) => `${GATEWAY_API}/${protocol}routes`,
);
export const ACME = 'net.fairlead.io/acme';

interface Balanced {
  loadBalancer?: { ingress?: { ip?: string; hostname?: string }[] };
}

export interface ServicePort {
  name?: string;
  port: number;
  protocol?: string;
  appProtocol?: string;
  targetPort?: number | string;
  nodePort?: number;
}

export type Service = ApiObject<
  {
    type?: string;
    ports?: ServicePort[];
    selector?: Record<string, string>;
    externalName?: string;
  },
  Balanced
>;

interface IngressBackend {
  service?: { name: string; port?: { name?: string; number?: number } };
}

export interface IngressRule {
  host?: string;
  http?: { paths: { path?: string; pathType: string; backend: IngressBackend }[] };
}

export type Ingress = ApiObject<
  {
    rules?: IngressRule[];
    defaultBackend?: IngressBackend;
    tls?: { hosts?: string[]; secretName?: string }[];
  },
  Balanced
>;

export interface Link {
  kind?: string;
  namespace?: string;
  name: string;
  sectionName?: string;
  port?: number;
  weight?: number;
}

interface Match {
  path?: { type?: string; value?: string };
  method?: string | { service?: string; method?: string };
  headers?: { name: string; value: string }[];
  queryParams?: { name: string; value: string }[];
}

export type Route = ApiObject<
  {
    parentRefs?: Link[];
    hostnames?: string[];
    rules?: { matches?: Match[]; filters?: { type: string }[]; backendRefs?: Link[] }[];
  },
  { parents?: { parentRef: Link; conditions?: Condition[] }[] }
>;

export interface Listener {
  name: string;
  protocol: string;
  port: number;
  hostname?: string;
  tls?: { certificateRefs?: Link[] };
}

export type Gateway = ApiObject<
  { listeners?: Listener[] },
  {
    addresses?: { value: string }[];
    listeners?: { name: string; attachedRoutes?: number; conditions?: Condition[] }[];
  }
>;

export interface Rule {
  /** Empty for any. */
  hosts: string[];
  /** For people. */
  matches: string[];
  filters: string[];
  backends: Backend[];
  urls: string[];
}

export interface Backend {
  kind: string;
  namespace?: string;
  name: string;
  port?: number | string;
  /** Its part of the rule's requests, from 0 to 1. */
  share: number;
}

export function rulesOf(object: Ingress | Route, gateways: readonly Gateway[] = []): Rule[] {
  return object.kind === 'Ingress'
    ? ofIngress(object as Ingress)
    : ofRoute(object as Route, gateways);
}

function ofIngress(ingress: Ingress): Rule[] {
  const { rules = [], defaultBackend, tls = [] } = ingress.spec ?? {};
  const { namespace } = ingress.metadata;
  const backends = ({ service }: IngressBackend): Backend[] => {
    if (!service) return [];
    const port = service.port?.name || service.port?.number;
    return [{ kind: 'Service', namespace, name: service.name, port, share: 1 }];
  };
  const urls = (host: string | undefined, path: string) => {
    const isSecure = !!host && tls.some((entry) => covers(entry.hosts, host));
    return urlsOf(isSecure, host ? [host] : addressesOf(ingress).slice(0, 1), undefined, path);
  };
  const listed = rules.flatMap(({ host, http }) =>
    (http?.paths ?? []).map(({ path = '/', pathType, backend }) => ({
      hosts: host ? [host] : [],
      matches: [pathType === 'Exact' ? `exactly ${path}` : path],
      filters: [],
      backends: backends(backend),
      urls: urls(host, path),
    })),
  );
  if (!defaultBackend) return listed;
  const rest = { hosts: [], matches: ['all others'], filters: [], urls: urls(undefined, '/') };
  return [...listed, { ...rest, backends: backends(defaultBackend) }];
}

function ofRoute(route: Route, gateways: readonly Gateway[]): Rule[] {
  const { rules = [], hostnames = [] } = route.spec ?? {};
  return rules.map(({ matches = [], filters = [], backendRefs = [] }) => {
    const weights = backendRefs.reduce((sum, { weight = 1 }) => sum + weight, 0);
    const { type, value = '/' } = matches[0]?.path ?? {};
    const isLinked = route.kind === 'HTTPRoute' && type !== 'RegularExpression';
    return {
      hosts: hostnames,
      matches: matches.map(written),
      filters: filters.map((filter) => filter.type),
      backends: backendRefs.map(({ kind = 'Service', namespace, name, port, weight = 1 }) => ({
        kind,
        namespace: namespace ?? route.metadata.namespace,
        name,
        port,
        share: weights > 0 ? weight / weights : 0,
      })),
      urls: isLinked ? routeUrls(route, gateways, value) : [],
    };
  });
}

function written({ path, method, headers = [], queryParams = [] }: Match): string {
  const manner = { Exact: 'exactly', RegularExpression: 'pattern' }[path?.type ?? ''];
  const words = [
    typeof method === 'object' ? `${method.service ?? '*'}/${method.method ?? '*'}` : method,
    manner,
    path?.value,
    ...headers.map(({ name, value }) => `with ${name}: ${value}`),
    ...queryParams.map(({ name, value }) => `with ?${name}=${value}`),
  ];
  return words.filter(Boolean).join(' ');
}

function gatewayOf(route: Route, parent: Link, gateways: readonly Gateway[]): Gateway | undefined {
  const { name, namespace = route.metadata.namespace } = parent;
  return gateways.find(
    ({ metadata }) => metadata.name === name && metadata.namespace === namespace,
  );
}

/** The first address of an Ingress, or of a route's Gateways. */
export function addressOf(
  object: Ingress | Route,
  gateways: readonly Gateway[],
): string | undefined {
  if (object.kind === 'Ingress') return addressesOf(object as Ingress)[0];
  const route = object as Route;
  return (route.spec?.parentRefs ?? [])
    .flatMap((parent) => gatewayOf(route, parent, gateways) ?? [])
    .flatMap(addressesOf)[0];
}

/** HTTPS hides HTTP. A Gateway that the user may not read is taken to serve HTTP. */
function routeUrls(route: Route, gateways: readonly Gateway[], path: string): string[] {
  const { parentRefs = [], hostnames = [] } = route.spec ?? {};
  const urls = parentRefs.flatMap((parent) => {
    const { sectionName, port } = parent;
    const gateway = gatewayOf(route, parent, gateways);
    if (!gateway) return urlsOf(false, hostnames, undefined, path);
    const listeners = (gateway.spec?.listeners ?? []).filter(
      (one) =>
        /^HTTPS?$/.test(one.protocol) &&
        one.name === (sectionName ?? one.name) &&
        one.port === (port ?? one.port),
    );
    return listeners.flatMap(({ protocol, port, hostname }) => {
      const own = hostname ? [hostname] : undefined;
      const hosts =
        hostnames.length === 0
          ? (own ?? addressesOf(gateway).slice(0, 1))
          : hostnames.flatMap((host) =>
              covers(own, host) ? [host] : hostname && covers([host], hostname) ? [hostname] : [],
            );
      return urlsOf(protocol === 'HTTPS', hosts, port, path);
    });
  });
  return [...new Set(urls)].filter(
    (url) => !url.startsWith('http:') || !urls.includes(url.replace('http:', 'https:')),
  );
}

/** Whether a list of hosts and wildcards has this host. An absent or empty list has all. */
export function covers(hosts: readonly string[] | undefined, host: string): boolean {
  if (!hosts?.length) return true;
  return hosts.some((one) => one === host || (one.startsWith('*.') && host.endsWith(one.slice(1))));
}

/** Whether a browser accepts a certificate with these names. Its wildcard stands for one label. */
export function isValidFor(names: readonly string[], host: string): boolean {
  const accepted = [host, host.replace(/^[^.]+/, '*')];
  return names.some((name) => accepted.includes(name.toLowerCase()));
}

/** Whether its annotation orders its certificates by ACME. */
export function isOrdered({ metadata }: Ingress | Gateway | Route): boolean {
  return (metadata.annotations?.[ACME] ?? 'false') !== 'false';
}

/** The status that a route has got from one of its parents. */
export function parentStatusOf({ metadata, status }: Route, parent: Link) {
  const identity = ({
    kind = 'Gateway',
    namespace = metadata.namespace,
    name,
    sectionName,
    port,
  }: Link) => [kind, namespace, name, sectionName, port].join();
  return status?.parents?.find(({ parentRef }) => identity(parentRef) === identity(parent));
}

/** Leaves out wildcards, and ends the path where a regular expression begins. */
function urlsOf(
  isSecure: boolean,
  hosts: readonly string[],
  port: number | undefined,
  path: string,
): string[] {
  const usual = isSecure ? 443 : 80;
  const start = /^\/[\w./~%-]*?(?=\.?[^\w./~%-]|$)/.exec(path)?.[0] ?? '/';
  return hosts
    .filter((host) => /^[\w.:-]+$/.test(host))
    .map((host) => {
      const authority = socketAddress(host, port ?? usual).replace(new RegExp(`:${usual}$`), '');
      return `${isSecure ? 'https' : 'http'}://${authority}${start}`;
    });
}

function addressesOf({ status }: Service | Ingress | Gateway): string[] {
  const { loadBalancer, addresses = [] } = (status ?? {}) as Balanced & Gateway['status'];
  const balanced = (loadBalancer?.ingress ?? []).flatMap(
    ({ ip, hostname }) => ip ?? hostname ?? [],
  );
  return [...balanced, ...addresses.map(({ value }) => value)];
}

/** An address at which an application answers. Only a URL is a link. */
export interface AccessPoint {
  text: string;
  isUrl: boolean;
  note: string;
}

const WEB_PORTS = [80, 443, 3000, 8000, 8080, 8443];

export function accessPointsOf(service: Service): AccessPoint[] {
  const { name, namespace } = service.metadata;
  return (service.spec?.ports ?? []).flatMap((one) => {
    const { port, protocol = 'TCP', nodePort } = one;
    const named = one.appProtocol ?? one.name ?? '';
    const isWeb = protocol === 'TCP' && (WEB_PORTS.includes(port) || named.startsWith('http'));
    const isSecure = named.startsWith('https') || port === 443 || port === 8443;
    const suffix = protocol === 'TCP' ? '' : `/${protocol}`;
    const outside = addressesOf(service).map((address) => {
      const url = isWeb ? urlsOf(isSecure, [address], port, '/')[0] : undefined;
      return { text: url ?? socketAddress(address, port) + suffix, isUrl: !!url, note: 'VIP' };
    });
    if (service.spec?.type === 'NodePort')
      outside.push({ text: `port ${nodePort}${suffix}`, isUrl: false, note: 'on every node' });
    const inside = `${name}.${namespace}:${port}${suffix}`;
    return [...outside, { text: inside, isUrl: false, note: 'within the cluster' }];
  });
}

/** The URLs at which the rules lead to one of these Services of the object's own namespace. */
export function urlsTo(
  object: Ingress | Route,
  services: readonly string[],
  gateways: readonly Gateway[],
): string[] | undefined {
  const leads = ({ kind, namespace, name }: Backend) =>
    kind === 'Service' && namespace === object.metadata.namespace && services.includes(name);
  const rules = rulesOf(object, gateways).filter(({ backends }) => backends.some(leads));
  return rules.length > 0 ? [...new Set(rules.flatMap(({ urls }) => urls))] : undefined;
}

/** The text of a live list's view that keeps all objects which need one of these names, and few others. */
export function using(names: readonly string[]): string {
  const [first = '', last = ''] = [names.toSorted()[0], names.toSorted().at(-1)];
  const common = [...first].findIndex((letter, index) => letter !== last[index]);
  return `uses=${common < 0 ? first : first.slice(0, common)}`;
}

/** The condition that says best why a parent or a listener does not work. */
export function faultIn(conditions: readonly Condition[] = []): Condition | undefined {
  const good = ['Accepted', 'ResolvedRefs', 'Programmed'];
  const faults = conditions.filter(({ type, status }) => good.includes(type) && status === 'False');
  return faults.toSorted((a, b) => good.indexOf(a.type) - good.indexOf(b.type))[0];
}
