<!-- @component The CPU and memory of some pods. -->
<script lang="ts">
  import { can } from '../../lib/access.svelte';
  import { api } from '../../lib/api';
  import { bytes, cores } from '../../lib/format';
  import { load } from '../../lib/load.svelte';
  import { amountOf, type PodSpec } from '../../lib/pods/pod';
  import { requestsFor, summed, type Placed, type Series } from '../../lib/pods/usage';
  import { router } from '../../lib/router.svelte';
  import Chart from '../../ui/Chart.svelte';
  import Section from '../../ui/Section.svelte';

  const METRICS = 'metrics.k8s.io/v1beta1/pods';
  const NODES_MAX = 20;
  const CHARTS = [
    { title: 'CPU', resource: 'cpu', metric: 'cpuCores', format: cores },
    { title: 'Memory', resource: 'memory', metric: 'memoryBytes', format: bytes },
  ] as const;

  interface Props {
    namespace: string;
    pods: Placed[];
    /** The pods' label selector, unless they are one pod. */
    selector?: string;
    /** The number of pods, if `pods` has only some. */
    total?: number;
    spec?: PodSpec;
  }
  const { namespace, pods, selector, total, spec }: Props = $props();

  const hasHistory = $derived(can('list', METRICS, namespace));
  const nodes = $derived(requestsFor(pods).slice(0, NODES_MAX));
  // A text, so that a change of the pods' states asks nothing anew.
  const asked = $derived(JSON.stringify([namespace, nodes]));

  const histories = load((signal) => (hasHistory ? askNodes(signal) : undefined), 30_000);
  async function askNodes(signal: AbortSignal) {
    const [namespace, requests] = JSON.parse(asked) as [string, typeof nodes];
    const silent: string[] = [];
    const answers = requests.map(({ node, pod }) =>
      api
        .get<{ series: Series[] }>(
          `/fairlead/v1/namespaces/${encodeURIComponent(namespace)}/history/${encodeURIComponent(node)}`,
          {
            query: { pod },
            signal,
          },
        )
        .catch(() => void silent.push(node)),
    );
    return {
      series: (await Promise.all(answers)).flatMap((answer) => answer?.series ?? []),
      silent,
    };
  }

  const counted = $derived(pods.filter((pod) => nodes.some(({ node }) => node === pod.node)));
  const series = $derived(
    histories.value?.series.filter((one) => counted.some((pod) => pod.name === one.pod)) ?? [],
  );
  /** Young pods have too few steps for a day's chart. */
  const span = $derived.by(() => {
    const chosen = router.query.span;
    if (chosen === 'hour' || chosen === 'day') return chosen;
    return summed(series, 'memoryBytes', 'day').times.length > 12 ? 'day' : 'hour';
  });
  const placed = $derived((total ?? pods.length) - pods.filter((pod) => !pod.node).length);

  function chartOf({ resource, metric }: (typeof CHARTS)[number]) {
    const { times, values } = summed(series, metric, span);
    const level = (label: string, side: 'requests' | 'limits') => {
      const amount = (amountOf(spec, side, resource) ?? 0) * counted.length;
      return amount > 0 ? [{ label, values: times.map(() => amount) }] : [];
    };
    return {
      times,
      series: [
        { label: 'used', values },
        ...level('request', 'requests'),
        ...level('limit', 'limits'),
      ],
    };
  }
</script>

{#if hasHistory && nodes.length > 0}
  <Section title="Usage">
    {#snippet actions()}
      <button
        class="quiet"
        aria-pressed={span === 'hour'}
        onclick={() => router.set({ span: 'hour' })}>Hour</button
      >
      <button
        class="quiet"
        aria-pressed={span === 'day'}
        onclick={() => router.set({ span: 'day' })}>Day</button
      >
    {/snippet}
    <div class="columns">
      {#each CHARTS as chart (chart.title)}<Chart
          title={chart.title}
          format={chart.format}
          binary={chart.resource === 'memory'}
          {...chartOf(chart)}
        />{/each}
    </div>
    {#if histories.value?.silent.length}
      <p class="notice warning">
        The charts lack the pods on {histories.value.silent.join(', ')}. Check that these nodes are
        ready.
      </p>
    {:else if counted.length < placed}
      <p class="muted">The charts sum only {counted.length} of {placed} pods.</p>
    {:else if selector}
      <p class="muted">The charts sum the pods that exist now.</p>
    {/if}
  </Section>
{/if}
