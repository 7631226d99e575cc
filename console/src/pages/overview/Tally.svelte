<script lang="ts">
  import { count } from '../../lib/format';
  import { STATES, type Source } from '../../lib/live';
  import { watch } from '../../lib/load.svelte';
  import { href } from '../../lib/router.svelte';
  import Status from '../../ui/Status.svelte';
  import Tile from './Tile.svelte';

  const { title, path, source }: { title: string; path: string; source: Source } = $props();
  const watched = watch(
    () => source,
    () => ({ limit: 0 }),
  );
  const { status, total, counts } = $derived(watched.list);
</script>

{#if status !== 'failed'}
  <Tile {title} href={href(path)} value={status === 'loading' ? undefined : count(total)}>
    <div class="row">
      {#each STATES.filter((state) => counts[state]) as state (state)}
        <a href={href(path, { state })}>
          <Status {state} label="{count(counts[state] ?? 0)} {state}" />
        </a>
      {/each}
    </div>
  </Tile>
{/if}

<style>
  div {
    gap: 4px 12px;
  }
</style>
