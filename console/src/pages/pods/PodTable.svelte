<!-- @component A live list of pods. Their logs and shells are one click away. -->
<script lang="ts">
  import type { Snippet } from 'svelte';
  import { can } from '../../lib/access.svelte';
  import type { Row, Source } from '../../lib/live';
  import { hrefOf } from '../../lib/router.svelte';
  import LiveTable from '../../ui/LiveTable.svelte';

  const { source, main, empty }: { source: Source | undefined; main?: boolean; empty?: Snippet } =
    $props();

  /** A printer column of pods, by its place after Name. */
  function printed(title: string, index: number) {
    return {
      title,
      sort: title,
      optional: true,
      text: (row: Row) => String(row.cells[index] ?? ''),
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

<LiveTable
  label="Pods"
  {source}
  {main}
  {empty}
  columns={[
    'name',
    'namespace',
    'state',
    printed('Ready', 0),
    printed('Restarts', 2),
    'error',
    { title: 'Node', sort: 'Node', optional: true, text: (row) => row.facts.node },
    'age',
    { title: 'Open', width: { minPx: 104 }, optional: true, cell: links },
  ]}
/>

<style>
  a + a {
    margin-left: 8px;
  }
</style>
