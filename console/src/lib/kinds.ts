// The kinds that the cluster serves.

import { api } from './api';

const ACCEPT = 'application/json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList';
const FRESH_MS = 30_000;

export interface Kind {
  /** `apps/v1/deployments`. */
  resource: string;
  apiVersion: string;
  group: string;
  kind: string;
  plural: string;
  shortNames: string[];
  namespaced: boolean;
  /** Whether this is the first version of its group that has the kind. */
  preferred: boolean;
  verbs: string[];
}

export interface Discovery {
  items: {
    metadata?: { name?: string };
    versions?: {
      version: string;
      resources?: {
        resource: string;
        responseKind?: { kind: string };
        scope: string;
        verbs?: string[];
        shortNames?: string[];
      }[];
    }[];
  }[];
}

export function kindsIn(discovery: Discovery): Kind[] {
  return discovery.items.flatMap(({ metadata, versions = [] }) => {
    const group = metadata?.name ?? '';
    const kinds: Kind[] = [];
    for (const { version, resources = [] } of versions) {
      const apiVersion = group ? `${group}/${version}` : version;
      for (const {
        resource: plural,
        responseKind,
        scope,
        verbs = [],
        shortNames = [],
      } of resources) {
        if (!responseKind?.kind) continue;
        kinds.push({
          resource: `${apiVersion}/${plural}`,
          apiVersion,
          group,
          kind: responseKind.kind,
          plural,
          shortNames,
          verbs,
          namespaced: scope === 'Namespaced',
          preferred: !kinds.some((kind) => kind.plural === plural),
        });
      }
    }
    return kinds;
  });
}

let known: { at: number; kinds: Promise<Kind[]> } | undefined;

export function kinds({ fresh = false } = {}): Promise<Kind[]> {
  if (!known || fresh || Date.now() - known.at > FRESH_MS) {
    const documents = ['/api', '/apis'].map((path) =>
      api.get<Discovery>(path, { headers: { Accept: ACCEPT } }),
    );
    known = { at: Date.now(), kinds: Promise.all(documents).then((all) => all.flatMap(kindsIn)) };
    known.kinds.catch(() => (known = undefined));
  }
  return known.kinds;
}

/** Without `apiVersion`, the first group that has the kind counts. */
export function findKind(
  all: Kind[],
  { apiVersion, kind }: { apiVersion?: string; kind?: string },
): Kind | undefined {
  return all.find((one) => one.kind === kind && (!apiVersion || one.apiVersion === apiVersion));
}

/** `NetworkPolicies` for the kind `NetworkPolicy`. */
export function pluralTitle({ kind, plural }: Pick<Kind, 'kind' | 'plural'>): string {
  return plural.replace(/./g, (letter, at: number) =>
    kind.charAt(at).toLowerCase() === letter ? kind.charAt(at) : letter,
  );
}
