<script lang="ts">
  import { can } from '../../lib/access.svelte';
  import { api } from '../../lib/api';
  import { bytes, cores, quantity } from '../../lib/format';
  import { sources, type Row } from '../../lib/live';
  import { load } from '../../lib/load.svelte';
  import { apiPath } from '../../lib/resource';
  import LiveTable from '../../ui/LiveTable.svelte';
  import Meter from '../../ui/Meter.svelte';
  import Page from '../../ui/Page.svelte';
  import JoinButton from './JoinButton.svelte';
  import { NODE_METRICS, USAGE_MS, type NodeUsage } from './node';

  const metrics = load(
    (signal) =>
      can('list', NODE_METRICS)
        ? api.get<{ items: NodeUsage[] }>(apiPath(NODE_METRICS), { signal })
        : undefined,
    USAGE_MS,
  );
  const usage = $derived(
    new Map(metrics.value?.items.map((one) => [one.metadata.name, one.usage])),
  );
  const pods = ({ facts }: Row) =>
    facts.pods === undefined ? '' : `${facts.pods} of ${facts.allocatable?.pods ?? 0}`;
</script>

{#snippet amount(row: Row, resource: string, format: (value: number) => string)}
  {@const used = usage.get(row.name)?.[resource]}
  {@const total = quantity(row.facts.allocatable?.[resource])}
  {#if used}
    <div class="amount">
      {format(quantity(used))} <span class="muted">of {format(total)}</span><Meter
        label="{resource} of {row.name}"
        used={quantity(used)}
        {total}
      />
    </div>
  {:else}<span class="muted">{format(total)}</span>{/if}
{/snippet}
{#snippet cpu(row: Row)}{@render amount(row, 'cpu', cores)}{/snippet}
{#snippet memory(row: Row)}{@render amount(row, 'memory', bytes)}{/snippet}

<Page title="Nodes">
  {#snippet actions()}<JoinButton />{/snippet}
  <LiveTable
    label="Nodes"
    main
    source={sources.nodes()}
    columns={[
      'name',
      'state',
      { title: 'CPU', cell: cpu, width: { minPx: 110, share: 1 }, optional: true },
      { title: 'Memory', cell: memory, width: { minPx: 160, share: 1 }, optional: true },
      { title: 'Pods', text: pods, width: { minPx: 100 } },
      'error',
      'age',
    ]}
  >
    {#snippet empty()}Add a node, so that pods can run.{/snippet}
  </LiveTable>
</Page>

<style>
  .amount {
    line-height: 20px;
  }
</style>
