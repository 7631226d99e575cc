<!-- @component The CPU and memory in some nodes' histories, for an hour or a day. -->
<script lang="ts">
  import type { Snippet } from 'svelte';
  import { bytes, cores } from '../../lib/format';
  import { summed, type Series } from '../../lib/pods/usage';
  import { router } from '../../lib/router.svelte';
  import Chart from '../../ui/Chart.svelte';
  import Section from '../../ui/Section.svelte';

  const CHARTS = [
    { title: 'CPU', resource: 'cpu', metric: 'cpuCores', format: cores },
    { title: 'Memory', resource: 'memory', metric: 'memoryBytes', format: bytes },
  ] as const;

  interface Props {
    series: Series[];
    /** The dashed lines of a resource's chart, by their labels. One of 0 is left out. */
    levels: (resource: 'cpu' | 'memory') => Record<string, number>;
    children?: Snippet;
  }
  const { series, levels, children }: Props = $props();

  /** A young history has too few steps for a day's chart. */
  const span = $derived.by(() => {
    const chosen = router.query.span;
    if (chosen === 'hour' || chosen === 'day') return chosen;
    return summed(series, 'memoryBytes', 'day').times.length > 12 ? 'day' : 'hour';
  });

  function chartOf({ resource, metric }: (typeof CHARTS)[number]) {
    const { times, values } = summed(series, metric, span);
    const lines = Object.entries(levels(resource))
      .filter(([, amount]) => amount > 0)
      .map(([label, amount]) => ({ label, values: times.map(() => amount) }));
    return { times, series: [{ label: 'used', values }, ...lines] };
  }
</script>

<Section title="Usage">
  {#snippet actions()}
    <button
      class="quiet"
      aria-pressed={span === 'hour'}
      onclick={() => router.set({ span: 'hour' })}
    >
      Hour
    </button>
    <button class="quiet" aria-pressed={span === 'day'} onclick={() => router.set({ span: 'day' })}>
      Day
    </button>
  {/snippet}
  <div class="columns">
    {#each CHARTS as chart (chart.title)}<Chart
        title={chart.title}
        format={chart.format}
        binary={chart.resource === 'memory'}
        {...chartOf(chart)}
      />{/each}
  </div>
  {@render children?.()}
</Section>
