<!-- @component The result of `watchOne`: loading, its failure, the object's absence, or `children` with the object. -->
<script lang="ts" generics="T">
  import type { Snippet } from 'svelte';
  import type { List, Row } from '../lib/live';
  import Empty from './Empty.svelte';
  import Failure from './Failure.svelte';
  import Loading from './Loading.svelte';

  const { list, children }: { list: List<T>; children: Snippet<[T, Row<T>]> } = $props();
  const row = $derived(list.rows[0]);
</script>

{#if row?.object}
  {@render children(row.object, row)}
{:else if list.failure}
  <Failure failure={list.failure} />
{:else if list.status === 'loading'}
  <Loading />
{:else}
  <div class="panel">
    <Empty title="This object does not exist">It was deleted, or the address is wrong.</Empty>
  </div>
{/if}
