<!-- @component The requests, errors and latency of an Ingress or a route, or of all rules that lead to some Services. -->
<script lang="ts">
  import { can } from '../../lib/access.svelte';
  import { api, withQuery } from '../../lib/api';
  import { compact, count } from '../../lib/format';
  import { load } from '../../lib/load.svelte';
  import { curvesOf, latency, totalsOf, type History } from '../../lib/network/requests';
  import { router } from '../../lib/router.svelte';
  import Await from '../../ui/Await.svelte';
  import Chart from '../../ui/Chart.svelte';
  import Empty from '../../ui/Empty.svelte';
  import Section from '../../ui/Section.svelte';

  /** `route` is `Kind/name`. */
  const { namespace, route, services }: { namespace: string; route?: string; services?: string[] } =
    $props();
  const SPANS = { hour: 'Hour', day: 'Day' };
  const span = $derived(router.query.span === 'day' ? 'day' : 'hour');
  const mayRead = $derived(can('list', 'v1/services', namespace));
  const path = $derived(
    withQuery(`/fairlead/v1/namespaces/${encodeURIComponent(namespace)}/requests`, {
      route,
      service: services,
      span,
    }),
  );
  const loaded = load(
    (signal) => (mayRead ? api.get<History>(path, { signal }) : undefined),
    10_000,
  );
  const rate = (value: number) =>
    value < 10 ? String(Number(value.toPrecision(2))) : compact(value);
  const percent = (value: number) => `${Number(value.toPrecision(3))} %`;
</script>

{#if mayRead}
  <Section title="Requests">
    {#snippet actions()}
      {#each Object.entries(SPANS) as [id, label] (id)}
        <button class="quiet" aria-pressed={span === id} onclick={() => router.set({ span: id })}>
          {label}
        </button>
      {/each}
    {/snippet}
    <Await {loaded}>
      {#snippet children(history)}
        {#if history.steps.length === 0}
          <div class="panel">
            <Empty title="No requests in the last {span}">
              The charts appear with the first one.
            </Empty>
          </div>
        {:else}
          {const { times, perSecond, serverErrors, clientErrors, median, slow } = $derived(
            curvesOf(history),
          )}
          {const { requests, failures } = $derived(totalsOf(history))}
          <div class="charts">
            <Chart
              title="Rate"
              {times}
              format={rate}
              series={[{ label: 'per second', values: perSecond }]}
            />
            <Chart
              title="Errors"
              {times}
              format={percent}
              series={[
                { label: '5xx', values: serverErrors },
                { label: '4xx', values: clientErrors },
              ]}
            />
            <Chart
              title="Latency"
              {times}
              format={latency}
              series={[
                { label: 'median', values: median },
                { label: 'p95', values: slow },
              ]}
            />
          </div>
          <p class="muted">
            {count(requests)} in the last {span}, of which
            <span class={{ 'text-failing': failures > 0 }}>{count(failures)} got 5xx</span>.
          </p>
        {/if}
        {#if history.silentNodes > 0}
          <p class="notice warning">
            The requests of {history.silentNodes === 1
              ? 'one node'
              : `${history.silentNodes} nodes`} are missing. Check that all nodes are ready and upgraded.
          </p>
        {/if}
      {/snippet}
    </Await>
  </Section>
{/if}

<style>
  .charts {
    display: grid;
    grid-template-columns: repeat(auto-fit, minmax(min(100%, 300px), 1fr));
    gap: 12px;
  }
</style>
