<!-- @component A machine's CPU and memory over time. -->
<script lang="ts">
  import { api } from '../../lib/api';
  import { quantity } from '../../lib/format';
  import { load } from '../../lib/load.svelte';
  import type { Series } from '../../lib/pods/usage';
  import { apiPath } from '../../lib/resource';
  import Prose from '../../ui/Prose.svelte';
  import UsageCharts from '../pods/UsageCharts.svelte';
  import { NODE_PAGES, USAGE_MS, type Node } from './node';

  const { node }: { node: Node } = $props();
  // Only the machine's own series have no namespace.
  const path = $derived(
    `${apiPath(NODE_PAGES, undefined, node.metadata.name)}/stats/history?namespace=`,
  );
  const history = load((signal) => api.get<{ series: Series[] }>(path, { signal }), USAGE_MS);
</script>

{#if history.failure && !history.value}
  <p class="muted">
    The charts of usage need a response from the node: <Prose text={history.failure.message} />
  </p>
{:else}
  <UsageCharts
    series={history.value?.series ?? []}
    levels={(resource) => ({ capacity: quantity(node.status?.capacity?.[resource]) })}
  />
{/if}
