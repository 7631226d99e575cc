<!-- @component CPU and memory: of the chosen namespace's pods, or else of the nodes. -->
<script lang="ts">
  import { can } from '../../lib/access.svelte';
  import { api } from '../../lib/api';
  import { bytes, cores, count, quantity } from '../../lib/format';
  import type { List } from '../../lib/live';
  import { load } from '../../lib/load.svelte';
  import { apiPath } from '../../lib/resource';
  import { scope } from '../../lib/router.svelte';
  import Meter from '../../ui/Meter.svelte';
  import Tile from './Tile.svelte';

  type Amounts = Record<string, string>;
  interface Metrics {
    items: { metadata: { name: string }; usage?: Amounts; containers?: { usage: Amounts }[] }[];
  }

  const MEASURES = [
    { title: 'CPU', key: 'cpu', format: cores, unit: ' cores' },
    { title: 'Memory', key: 'memory', format: bytes, unit: '' },
  ];
  const { nodes }: { nodes: List } = $props();
  const resource = $derived(`metrics.k8s.io/v1beta1/${scope.namespace ? 'pods' : 'nodes'}`);
  const isOffered = $derived(can('list', resource, scope.namespace));
  const metrics = load(
    (signal) =>
      isOffered ? api.get<Metrics>(apiPath(resource, scope.namespace), { signal }) : undefined,
    15_000,
  );

  const capacities = $derived(new Map(nodes.rows.map((row) => [row.name, row.facts.allocatable])));
  const items = $derived(
    (metrics.value?.items ?? []).filter(
      (item) => scope.namespace || capacities.has(item.metadata.name),
    ),
  );
  const usages = $derived(
    items.flatMap((item) => item.containers?.map((one) => one.usage) ?? [item.usage]),
  );
  const sum = (all: (Amounts | undefined)[], key: string) =>
    all.reduce((total, one) => total + quantity(one?.[key]), 0);
</script>

{#each isOffered ? MEASURES : [] as { title, key, format, unit } (key)}
  {const used = $derived(sum(usages, key))}
  <Tile {title} value={items.length > 0 ? format(used) : undefined}>
    {#if items.length === 0}
      <p class="muted">{metrics.failure ? 'The metrics are unavailable' : 'No samples yet'}</p>
    {:else if scope.namespace}
      <p class="muted">used by {count(items.length)} {items.length === 1 ? 'pod' : 'pods'}</p>
    {:else}
      {const total = $derived(
        sum(
          items.map((item) => capacities.get(item.metadata.name)),
          key,
        ),
      )}
      <p class="muted">
        of {format(total)}{unit}{items.length < nodes.total
          ? ` on ${count(items.length)} of the nodes`
          : ''}
      </p>
      <Meter label="{title} in use" {used} {total} />
    {/if}
  </Tile>
{/each}
