<!-- @component The result of `load`: loading, its failure, or `children` with the value. -->
<script lang="ts" generics="T">
  import type { Snippet } from 'svelte';
  import type { Loaded } from '../lib/load.svelte';
  import Failure from './Failure.svelte';
  import Loading from './Loading.svelte';

  const { loaded, children }: { loaded: Loaded<T>; children: Snippet<[T]> } = $props();
</script>

{#if loaded.failure}<Failure failure={loaded.failure} />{/if}
{#if loaded.value !== undefined}{@render children(loaded.value)}{:else if !loaded.failure}<Loading
  />{/if}
