<script lang="ts">
  const { label, used, total }: { label: string; used: number; total: number } = $props();
  const percent = $derived(total > 0 ? Math.min(100, Math.round((100 * used) / total)) : 0);
</script>

<div role="meter" aria-label={label} aria-valuenow={percent}>
  <span class={{ full: percent >= 90 }} style:width="{percent}%"></span>
</div>

<style>
  div {
    min-width: 48px;
    height: 4px;
    border-radius: 2px;
    background: var(--border);
    overflow: hidden;
  }
  span {
    display: block;
    height: 100%;
    background: var(--accent);
  }
  .full {
    background: var(--warning);
  }
</style>
