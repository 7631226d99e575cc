<!-- @component A state as a mark and a word. The mark's shape differs too, for those who cannot tell the colours apart. -->
<script lang="ts">
  import type { State } from '../lib/live';

  const { state, label }: { state: State; label?: string } = $props();
</script>

<span class="status {state}">{label || state}</span>

<style>
  .status {
    white-space: nowrap;
    --mark: var(--muted);
  }
  .status::before {
    content: '';
    display: inline-block;
    width: 8px;
    height: 8px;
    margin-right: 7px;
    border: 1.5px solid var(--mark);
    border-radius: 50%;
    background: var(--mark);
  }
  .ok {
    --mark: var(--ok);
  }
  .progressing {
    --mark: var(--accent);
  }
  .warning {
    --mark: var(--warning);
    color: var(--warning);
  }
  .failing {
    --mark: var(--failing);
    color: var(--failing);
  }
  .progressing::before,
  .paused::before {
    background: none;
  }
  .failing::before {
    border-radius: 1px;
  }
  .warning::before {
    border-radius: 0;
    clip-path: polygon(50% 0, 100% 100%, 0 100%);
  }
</style>
