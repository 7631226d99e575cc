<!-- @component An object's last error, and the next thing that it waits for. -->
<script lang="ts">
  import type { Row } from '../../lib/live';

  const { row }: { row: Row } = $props();
</script>

{#if row.error}
  <p class={['notice', { failing: row.state === 'failing' }]}>
    <strong>Last error:</strong>
    {row.error}
  </p>
{/if}
{#if row.waiting}
  <p class="notice" role="status"><strong>Waiting for:</strong> {row.waiting}</p>
{/if}
