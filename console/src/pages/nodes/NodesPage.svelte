<script lang="ts">
  import { bytes, cores, quantity } from '../../lib/format';
  import { sources, type Row } from '../../lib/live';
  import LiveTable from '../../ui/LiveTable.svelte';
  import Meter from '../../ui/Meter.svelte';
  import Page from '../../ui/Page.svelte';
  import JoinButton from './JoinButton.svelte';
  import UpgradeNotice from './UpgradeNotice.svelte';

  const pods = ({ facts }: Row) =>
    facts.pods === undefined ? '' : `${facts.pods} of ${facts.allocatable?.pods ?? 0}`;
</script>

{#snippet amount(row: Row, resource: 'cpu' | 'memory', format: (value: number) => string)}
  {const used = $derived(row.facts.usage?.[resource])}
  {const total = $derived(quantity(row.facts.allocatable?.[resource]))}
  {#if used !== undefined}
    <div class="amount">
      {format(used)} <span class="muted">of {format(total)}</span><Meter
        label="{resource} of {row.name}"
        {used}
        {total}
      />
    </div>
  {:else}<span class="muted">{format(total)}</span>{/if}
{/snippet}
{#snippet cpu(row: Row)}{@render amount(row, 'cpu', cores)}{/snippet}
{#snippet memory(row: Row)}{@render amount(row, 'memory', bytes)}{/snippet}

<Page title="Nodes">
  {#snippet actions()}<JoinButton />{/snippet}
  <UpgradeNotice />
  <LiveTable
    label="Nodes"
    main
    source={{ ...sources.nodes(), withUsage: true }}
    columns={[
      'name',
      'state',
      {
        title: 'CPU',
        sort: 'cpu',
        descending: true,
        cell: cpu,
        width: { minPx: 110, share: 1 },
        optional: true,
      },
      {
        title: 'Memory',
        sort: 'memory',
        descending: true,
        cell: memory,
        width: { minPx: 160, share: 1 },
        optional: true,
      },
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
