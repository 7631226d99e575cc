<script lang="ts">
  import type { Snippet } from 'svelte';

  /** `children` says what to do. */
  const { title, children }: { title: string; children?: Snippet } = $props();
</script>

<div class="empty">
  <strong>{title}</strong>
  {#if children}<div class="muted">{@render children()}</div>{/if}
</div>

<style>
  .empty {
    display: grid;
    justify-items: center;
    gap: 4px;
    padding: 28px 16px;
    text-align: center;
    overflow-wrap: anywhere;
  }
  strong {
    font-weight: 500;
  }
</style>
