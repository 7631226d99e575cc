// The sources of the console's lists. An empty `namespaces` means all.

import type { Source } from './protocol';

export const WORKLOAD_KINDS = [
  'apps/v1/deployments',
  'apps/v1/statefulsets',
  'apps/v1/daemonsets',
  'batch/v1/cronjobs',
  'batch/v1/jobs',
] as const;

const SEARCHED_KINDS = [
  ...WORKLOAD_KINDS,
  'v1/pods',
  'v1/services',
  'v1/nodes',
  'v1/namespaces',
  'v1/configmaps',
  'v1/secrets',
  'v1/persistentvolumeclaims',
  'networking.k8s.io/v1/ingresses',
];

/** Workloads of all kinds, with their pods' errors. */
export function workloads(namespaces: readonly string[]): Source {
  return { kinds: WORKLOAD_KINDS, namespaces, topLevel: true, withPods: true };
}

/** The pods of a workload or a Service, by its `facts.selector`. */
export function podsOf(namespace: string, selector: string): Source {
  return { kinds: ['v1/pods'], namespaces: [namespace], labels: selector };
}

export function podsOn(node: string, namespaces: readonly string[] = []): Source {
  return { kinds: ['v1/pods'], namespaces, fields: `spec.nodeName=${node}` };
}

/** A Deployment's ReplicaSets, a CronJob's Jobs, or a set's ControllerRevisions. Sort them by `age`. */
export function ownedBy(kind: string, namespace: string, uid: string): Source {
  return { kinds: [kind], namespaces: [namespace], owner: uid, withPods: true };
}

/** Sort them by `recent`. An object without a namespace has its events in `default`. */
export function eventsOf(object: { kind: string; namespace?: string; name: string }): Source {
  const name = object.name.replace(/[\\,=]/g, '\\$&');
  return {
    kinds: ['v1/events'],
    namespaces: [object.namespace ?? 'default'],
    fields: `involvedObject.kind=${object.kind},involvedObject.name=${name}`,
  };
}

/** Sort them by `recent`. */
export function warnings(namespaces: readonly string[]): Source {
  return { kinds: ['v1/events'], namespaces, fields: 'type=Warning' };
}

export function nodes(): Source {
  return { kinds: ['v1/nodes'], withPods: true };
}

/** For the palette: subscribe while it is open, and change the view's `text` with each key. */
export function search(namespaces: readonly string[]): Source {
  return { kinds: SEARCHED_KINDS, namespaces };
}

/** One object, whole, with its state. The list has one row, or none if the object does not exist. */
export function one(kind: string, namespace: string | undefined, name: string): Source {
  const namespaces = namespace === undefined ? [] : [namespace];
  return { kinds: [kind], namespaces, name, objects: true, withPods: true };
}
