<script lang="ts">
  import { can } from '../../lib/access.svelte';
  import { api } from '../../lib/api';
  import { bytes, cores, count, quantity } from '../../lib/format';
  import { load } from '../../lib/load.svelte';
  import { apiPath } from '../../lib/resource';
  import Meter from '../../ui/Meter.svelte';
  import {
    NODE_METRICS,
    USAGE_MS,
    hasEnded,
    podsOf,
    requested,
    type Node,
    type NodeUsage,
  } from './node';

  const { node }: { node: Node } = $props();
  const name = $derived(node.metadata.name);
  const metrics = load(
    (signal) =>
      can('get', NODE_METRICS)
        ? api.get<NodeUsage>(apiPath(NODE_METRICS, undefined, name), { signal })
        : undefined,
    USAGE_MS,
  );
  const all = load(
    (signal) => (can('list', 'v1/pods') ? podsOf(name, signal) : undefined),
    USAGE_MS,
  );
  const pods = $derived(all.value?.filter((pod) => !hasEnded(pod)));

  function row(title: string, resource: string, format: (value: number) => string) {
    const usage = metrics.value?.usage[resource];
    const reserved = pods?.reduce(
      (sum, pod) => sum + (resource === 'pods' ? 1 : requested(pod, resource)),
      0,
    );
    const total = quantity(node.status?.allocatable?.[resource]);
    return {
      title,
      format,
      total,
      parts: { used: usage ? quantity(usage) : undefined, requested: reserved },
    };
  }
  const rows = $derived([
    row('CPU', 'cpu', cores),
    row('Memory', 'memory', bytes),
    row('Pods', 'pods', count),
  ]);
</script>

<div class="panel">
  <table>
    <thead>
      <tr><th>Resource</th><th>Used</th><th>Requested</th><th class="number">Allocatable</th></tr>
    </thead>
    <tbody>
      {#each rows as { title, format, total, parts } (title)}
        <tr>
          <td>{title}</td>
          {#each Object.entries(parts) as [part, used] (part)}
            <td>
              {#if used !== undefined}{format(used)}<Meter
                  label="{title} {part}"
                  {used}
                  {total}
                />{/if}
            </td>
          {/each}
          <td class="number">{format(total)}</td>
        </tr>
      {/each}
    </tbody>
  </table>
</div>
