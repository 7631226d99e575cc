<script lang="ts">
  import type { Snippet } from 'svelte';

  const {
    title,
    href,
    value = '–',
    children,
  }: { title: string; href?: string; value?: string; children?: Snippet } = $props();
</script>

<div class="panel padded field">
  <h2 class="muted">
    {#if href}<a {href}>{title}</a>{:else}{title}{/if}
  </h2>
  <strong>{value}</strong>
  {@render children?.()}
</div>

<style>
  div {
    min-height: 104px;
  }
  h2 {
    font-weight: 500;
  }
  strong {
    font-size: 22px;
    font-weight: 600;
    line-height: 1.25;
  }
</style>
