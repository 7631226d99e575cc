<script lang="ts">
  import type { Snippet } from 'svelte';

  const { title, actions, children }: { title: string; actions?: Snippet; children: Snippet } =
    $props();
</script>

<section class="stack">
  <div class="row">
    <h2>{title}</h2>
    <span class="spacer"></span>{@render actions?.()}
  </div>
  {@render children()}
</section>

<style>
  section {
    gap: 8px;
  }
</style>
