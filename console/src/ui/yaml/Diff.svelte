<!-- @component The result of `diff`. -->
<script lang="ts">
  import type { Line } from '../../lib/yaml/diff';

  const { lines }: { lines: Line[] } = $props();
</script>

{#each lines as { mark, text }, position (position)}
  <pre class={{ added: mark === '+', removed: mark === '-' }}>{mark} {text}</pre>
{/each}

<style>
  pre {
    padding: 0 12px;
  }
  .added {
    background: var(--ok-bg);
    color: var(--ok);
  }
  .removed {
    background: var(--failing-bg);
    color: var(--failing);
  }
</style>
