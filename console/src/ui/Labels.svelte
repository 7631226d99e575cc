<script lang="ts">
  const { labels = {} }: { labels?: Record<string, string> } = $props();
</script>

<div class="row">
  {#each Object.entries(labels) as [key, value] (key)}
    <span class="tag">{key}{value && `=${value}`}</span>
  {:else}<span class="muted">None</span>{/each}
</div>

<style>
  div {
    gap: 4px;
  }
</style>
