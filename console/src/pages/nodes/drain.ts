// Drains a node by kubectl's rules.

import { api, asFailure } from '../../lib/api';
import { apiPath } from '../../lib/resource';
import { cordon, hasEnded, podsOf, type Pod } from './node';

export interface Consent {
  force: boolean;
  deleteEmptyDir: boolean;
}
export interface Progress {
  total: number;
  left: { name: string; waitsFor: string }[];
}

export interface Cluster {
  pods(): Promise<Pod[]>;
  cordon(): Promise<unknown>;
  evict(pod: Pod): Promise<unknown>;
  pause(): Promise<void>;
}

const PAUSE_MS = 2000;

export const nameOf = ({ metadata }: Pod) => `${metadata.namespace}/${metadata.name}`;

/** `unmanaged` and `withData` are among `leaving`, and each needs the user's consent. */
export function plan(pods: Pod[]) {
  const controller = (pod: Pod) =>
    pod.metadata.ownerReferences?.find((owner) => owner.controller)?.kind;
  const isStatic = (pod: Pod) =>
    pod.metadata.annotations?.['kubernetes.io/config.mirror'] !== undefined;
  const leaving = pods.filter(
    (pod) => !isStatic(pod) && (hasEnded(pod) || controller(pod) !== 'DaemonSet'),
  );
  const running = leaving.filter((pod) => !hasEnded(pod));
  return {
    leaving,
    unmanaged: running.filter((pod) => !controller(pod)),
    withData: running.filter((pod) => pod.spec.volumes?.some((volume) => volume.emptyDir)),
  };
}

function refuseHarm(pods: Pod[], consent: Consent): void {
  const { unmanaged, withData } = plan(pods);
  const names = (some: Pod[]) => some.map(nameOf).join(', ');
  if (unmanaged.length > 0 && !consent.force)
    throw new Error(
      `Nothing would replace ${names(unmanaged)}. Allow their deletion, or move them first.`,
    );
  if (withData.length > 0 && !consent.deleteEmptyDir)
    throw new Error(
      `${names(withData)} would lose the data in an emptyDir. Allow that, or move them first.`,
    );
}

/** Whether a request may succeed later. A disruption budget answers 429; a pod that is gone, 404 or 409. */
const isPassing = (code: number) => [0, 404, 409, 429].includes(code) || code > 500;

/** Ends when the pods are gone, or at `signal`. The node stays cordoned either way. */
export async function drain(
  cluster: Cluster,
  consent: Consent,
  report: (progress: Progress) => void,
  signal: AbortSignal,
): Promise<void> {
  refuseHarm(await cluster.pods(), consent);
  signal.throwIfAborted();
  await cluster.cordon();
  // Pods may have arrived before the cordon.
  let pods = plan(await cluster.pods()).leaving;
  refuseHarm(pods, consent);
  const uids = new Set(pods.map((pod) => pod.metadata.uid));
  while (pods.length > 0) {
    const left = [];
    for (const pod of pods) {
      signal.throwIfAborted();
      let waitsFor = 'It is stopping.';
      try {
        if (!pod.metadata.deletionTimestamp) await cluster.evict(pod);
      } catch (error) {
        const { code, message } = asFailure(error);
        if (!isPassing(code)) throw new Error(`${nameOf(pod)}: ${message}`, { cause: error });
        if (code !== 404 && code !== 409) waitsFor = message;
      }
      left.push({ name: nameOf(pod), waitsFor });
    }
    report({ total: uids.size, left });
    await cluster.pause();
    try {
      pods = (await cluster.pods()).filter((pod) => uids.has(pod.metadata.uid));
    } catch (error) {
      if (!isPassing(asFailure(error).code)) throw error;
    }
  }
}

export function clusterAround(node: string, signal: AbortSignal): Cluster {
  return {
    pods: () => podsOf(node, signal),
    cordon: () => cordon(node, true),
    evict: ({ metadata: { namespace, name, uid } }) => {
      const body = {
        apiVersion: 'policy/v1',
        kind: 'Eviction',
        metadata: { namespace, name },
        deleteOptions: { preconditions: { uid } },
      };
      return api.post(apiPath('v1/pods/eviction', namespace, name), body, { signal });
    },
    pause: () => new Promise((resume) => setTimeout(resume, PAUSE_MS)),
  };
}
