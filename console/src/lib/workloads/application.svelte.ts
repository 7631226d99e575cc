// The objects around a workload. Call it while a component starts.

import { sources, type List, type Row } from '../live';
import { watch } from '../load.svelte';
import { watchEntrances, type Entrance } from '../network/entrances.svelte';
import { SERVICES, using, type Service } from '../network/rules';
import { CLAIMS } from './claims';
import { claimsOf, selects, templateOf, type Workload } from './workload';

export interface Application {
  /** Those that have not completed. */
  readonly pods: List;
  readonly services: Row<Service>[];
  readonly entrances: Entrance[];
  readonly claims: Row[];
  /** All of these, and a CronJob's last Job. */
  readonly parts: Row[];
}

export function watchApplication(workload: () => Row<Workload> | undefined): Application {
  const row = $derived(workload());
  const namespace = $derived(row?.namespace ?? '');
  const labels = $derived(row?.object && templateOf(row.object)?.metadata?.labels);
  const jobs = watch(
    () =>
      row?.kind === 'CronJob' ? sources.ownedBy('batch/v1/jobs', namespace, row.uid) : undefined,
    () => ({ sort: 'age', limit: 1 }),
  );
  const selector = $derived((jobs.list.rows[0] ?? row)?.facts.selector);
  const pods = watch(
    () => (selector ? sources.podsOf(namespace, selector) : undefined),
    () => ({ sort: 'name', limit: 200, states: ['failing', 'warning', 'progressing', 'ok'] }),
  );
  const allServices = watch(
    () => row && { kinds: [SERVICES], namespaces: [namespace] },
    () => ({ sort: 'name', limit: 500 }),
  );
  const names = $derived(
    allServices.list.rows
      .filter(({ facts }) => selects(facts.selector, labels))
      .map(({ name }) => name),
  );
  // A list has fewer slots for whole objects, so a second one follows only the likely ones.
  const likely = watch<Service>(
    () =>
      names.length > 0
        ? { kinds: [SERVICES], namespaces: [namespace], objects: true, withPods: true }
        : undefined,
    () => ({ text: using(names), sort: 'name', limit: 100 }),
  );
  const services = $derived(likely.list.rows.filter(({ name }) => names.includes(name)));
  const entrances = watchEntrances(
    () => namespace,
    () => names,
  );
  const isOwnClaim = $derived(row?.object && claimsOf(row.object));
  const allClaims = watch(
    () => isOwnClaim && { kinds: [CLAIMS], namespaces: [namespace], withPods: true },
    () => ({ sort: 'name', limit: 500 }),
  );
  const claims = $derived(allClaims.list.rows.filter(({ name }) => isOwnClaim?.(name)));
  const parts = $derived([
    ...jobs.list.rows,
    ...pods.list.rows,
    ...claims,
    ...services,
    ...entrances.all.map(({ row }) => row),
  ]);
  return {
    get pods() {
      return pods.list;
    },
    get services() {
      return services;
    },
    get entrances() {
      return entrances.all;
    },
    get claims() {
      return claims;
    },
    get parts() {
      return parts;
    },
  };
}
