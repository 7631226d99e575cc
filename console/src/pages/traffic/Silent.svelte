<script lang="ts">
  const { nodes }: { nodes: string[] } = $props();
  const SHOWN = 5;
</script>

{#if nodes.length > 0}
  <p class="notice warning">
    The traffic of {nodes.slice(0, SHOWN).join(', ')}{nodes.length > SHOWN
      ? ` and ${nodes.length - SHOWN} more nodes`
      : ''} is missing, for lack of a response. If this lasts, run netctl doctor.
  </p>
{/if}
