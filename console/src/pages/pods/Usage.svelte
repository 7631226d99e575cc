<!-- @component The CPU and memory of some pods. -->
<script lang="ts">
  import { can } from '../../lib/access.svelte';
  import { api } from '../../lib/api';
  import { load } from '../../lib/load.svelte';
  import { amountOf, type PodSpec } from '../../lib/pods/pod';
  import { requestsFor, type Placed, type Series } from '../../lib/pods/usage';
  import UsageCharts from './UsageCharts.svelte';

  const METRICS = 'metrics.k8s.io/v1beta1/pods';
  const NODES_MAX = 20;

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
    const responses = requests.map(({ node, pod }) =>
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
      series: (await Promise.all(responses)).flatMap((response) => response?.series ?? []),
      silent,
    };
  }

  const counted = $derived(pods.filter((pod) => nodes.some(({ node }) => node === pod.node)));
  const series = $derived(
    histories.value?.series.filter((one) => counted.some((pod) => pod.name === one.pod)) ?? [],
  );
  const placed = $derived((total ?? pods.length) - pods.filter((pod) => !pod.node).length);

  function levels(resource: string) {
    const of = (side: 'requests' | 'limits') =>
      (amountOf(spec, side, resource) ?? 0) * counted.length;
    return { request: of('requests'), limit: of('limits') };
  }
</script>

{#if hasHistory && nodes.length > 0}
  <UsageCharts {series} {levels}>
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
  </UsageCharts>
{/if}
