<!-- @component Moves between the pages of a map. -->
<script lang="ts">
  import { count } from '../../lib/format';
  import { router } from '../../lib/router.svelte';
  import type { Paged } from './paging';

  const { paged, label }: { paged: Paged<unknown>; label: string } = $props();
  const { page, first, items, total } = $derived(paged);

  function go(page: number) {
    router.set({ page: page > 1 ? page : '' });
    scrollTo(0, 0);
  }
</script>

{#if items.length < total}
  <div class="row">
    <button disabled={page === 1} onclick={() => go(page - 1)}>Previous</button>
    <button disabled={first + items.length === total} onclick={() => go(page + 1)}>Next</button>
    <span class="muted">
      {count(first + 1)} to {count(first + items.length)} of {count(total)}
      {label}. Those with a problem come first.
    </span>
  </div>
{/if}
