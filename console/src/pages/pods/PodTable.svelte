<!-- @component A live list of pods. Their logs and shells are one click away. -->
<script lang="ts">
  import type { Snippet } from 'svelte';
  import { can } from '../../lib/access.svelte';
  import { bytes, cores } from '../../lib/format';
  import type { Row, Source } from '../../lib/live';
  import { PODS } from '../../lib/pods/pod';
  import { hrefOf, scope } from '../../lib/router.svelte';
  import LiveTable from '../../ui/LiveTable.svelte';
  import DeletePods from './DeletePods.svelte';

  const { source, main, empty }: { source: Source | undefined; main?: boolean; empty?: Snippet } =
    $props();

  /** A printer column of pods, by its position after Name. The time of the last restart is left out. */
  function printed(title: string, index: number, minPx: number, spare: number) {
    const text = (row: Row) => String(row.cells[index] ?? '').split(' ')[0];
    return { title, sort: title, optional: true, number: true, width: { minPx }, spare, text };
  }

  function used(
    title: string,
    resource: 'cpu' | 'memory',
    format: (value: number) => string,
    minPx: number,
  ) {
    const text = ({ facts: { usage } }: Row) => usage && format(usage[resource]);
    return {
      title,
      sort: resource,
      descending: true,
      number: true,
      optional: true,
      width: { minPx },
      text,
    };
  }
</script>

{#snippet links(row: Row)}
  {#if can('get', 'v1/pods/log', row.namespace)}
    <a class="link" href={hrefOf(row, { tab: 'logs' })} aria-label="Logs of {row.name}">Logs</a>
  {/if}
  {#if row.state !== 'done' && row.facts.node && can('create', 'v1/pods/exec', row.namespace)}
    <a class="link" href={hrefOf(row, { tab: 'shell' })} aria-label="Shell in {row.name}">Shell</a>
  {/if}
{/snippet}

{#snippet bulk(pods: Row[], ondone: () => void)}<DeletePods {pods} {ondone} />{/snippet}

<LiveTable
  label="Pods"
  source={source && { ...source, withUsage: true }}
  bulk={main && can('delete', PODS, scope.namespace) ? bulk : undefined}
  {main}
  {empty}
  columns={[
    'name',
    'namespace',
    'state',
    printed('Ready', 0, 74, 0),
    printed('Restarts', 2, 86, 4),
    used('CPU', 'cpu', cores, 66),
    used('Memory', 'memory', bytes, 88),
    'error',
    { title: 'Node', sort: 'Node', optional: true, spare: 1, text: (row) => row.facts.node },
    'age',
    { title: 'Open', width: { minPx: 104 }, optional: true, spare: 2, cell: links },
  ]}
/>

<style>
  a + a {
    margin-left: 8px;
  }
</style>
