<!-- @component The CPU and memory of some pods. Without the right to read the nodes' histories, it collects samples itself. -->
<script lang="ts">
  import { allowed, can } from '../../lib/access.svelte';
  import { api } from '../../lib/api';
  import { bytes, cores, quantity } from '../../lib/format';
  import { load } from '../../lib/load.svelte';
  import { amountOf, type PodSpec } from '../../lib/pods/pod';
  import { requestsFor, summed, type Curve, type Placed, type Series } from '../../lib/pods/usage';
  import { apiPath } from '../../lib/resource';
  import { router } from '../../lib/router.svelte';
  import Chart from '../../ui/Chart.svelte';
  import Failure from '../../ui/Failure.svelte';
  import Section from '../../ui/Section.svelte';

  const METRICS = 'metrics.k8s.io/v1beta1/pods';
  const NODES_MAX = 20;
  const SAMPLES_MAX = 240;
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
  interface PodMetrics {
    containers: { usage: { cpu?: string; memory?: string } }[];
  }
  const { namespace, pods, selector, total, spec }: Props = $props();

  const hasHistory = $derived(allowed('get', 'v1/nodes/proxy'));
  const isSampled = $derived(hasHistory === false && can('list', METRICS, namespace));
  const nodes = $derived(requestsFor(pods).slice(0, NODES_MAX));
  // Texts, so that a change of the pods' states asks nothing anew.
  const asked = $derived(JSON.stringify([namespace, nodes]));
  const sampled = $derived(
    JSON.stringify([
      namespace,
      selector ? { labelSelector: selector } : { fieldSelector: `metadata.name=${pods[0]?.name}` },
    ]),
  );

  const histories = load((signal) => (hasHistory ? askNodes(signal) : undefined), 30_000);
  async function askNodes(signal: AbortSignal) {
    const [namespace, requests] = JSON.parse(asked) as [string, typeof nodes];
    const silent: string[] = [];
    const answers = requests.map(({ node, pod }) =>
      api
        .get<{ series: Series[] }>(`${apiPath('v1/nodes/proxy', undefined, node)}/stats/history`, {
          query: { namespace, pod },
          signal,
        })
        .catch(() => void silent.push(node)),
    );
    return {
      series: (await Promise.all(answers)).flatMap((answer) => answer?.series ?? []),
      silent,
    };
  }

  let collected = { of: '', samples: [] as { time: number; cpu: number; memory: number }[] };
  const samples = load((signal) => (isSampled ? sample(signal) : undefined), 15_000);
  async function sample(signal: AbortSignal) {
    const of = sampled;
    const [namespace, query] = JSON.parse(of) as [string, Record<string, string>];
    const { items } = await api.get<{ items: PodMetrics[] }>(apiPath(METRICS, namespace), {
      query,
      signal,
    });
    const all = items.flatMap((item) => item.containers);
    const sum = (resource: 'cpu' | 'memory') =>
      all.reduce((sum, { usage }) => sum + quantity(usage[resource]), 0);
    const earlier = collected.of === of ? collected.samples.slice(-SAMPLES_MAX) : [];
    const latest =
      all.length > 0 ? [{ time: Date.now() / 1000, cpu: sum('cpu'), memory: sum('memory') }] : [];
    collected = { of, samples: [...earlier, ...latest] };
    return collected.samples;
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
    const taken = samples.value ?? [];
    const { times, values }: Curve = hasHistory
      ? summed(series, metric, span)
      : { times: taken.map(({ time }) => time), values: taken.map((one) => one[resource]) };
    const level = (label: string, side: 'requests' | 'limits') => {
      const amount = (amountOf(spec, side, resource) ?? 0) * (hasHistory ? counted.length : placed);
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

{#if (hasHistory || isSampled) && nodes.length > 0}
  <Section title="Usage">
    {#snippet actions()}
      {#if hasHistory}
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
      {/if}
    {/snippet}
    {#if samples.failure}<Failure failure={samples.failure} />{/if}
    <div class="columns">
      {#each CHARTS as chart (chart.title)}<Chart
          title={chart.title}
          format={chart.format}
          {...chartOf(chart)}
        />{/each}
    </div>
    {#if isSampled}
      <p class="muted">
        The charts begin when you open this page. The last day needs the right to get nodes/proxy.
      </p>
    {:else if histories.value?.silent.length}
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
