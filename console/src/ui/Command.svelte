<script lang="ts">
  import Copy from './Copy.svelte';

  const { command }: { command: string } = $props();
</script>

<div>
  <pre>{command}</pre>
  <Copy text={command} label="the command" />
</div>

<style>
  div {
    display: flex;
    align-items: start;
    gap: 8px;
    padding: 3px 3px 3px 10px;
    border: 1px solid var(--border);
    border-radius: var(--radius);
    background: var(--bg-subtle);
  }
  pre {
    flex: 1;
    padding: 5px 0;
    text-align: left;
  }
</style>
