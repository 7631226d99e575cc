<!-- @component A part of a log's row, with its colours and the search's matches. -->
<script lang="ts">
  import type { Look } from '../../lib/logs/colours';
  import { piecesOf } from '../../lib/logs/pieces';

  const { text, marked, look }: { text: string; marked?: RegExp; look?: Look } = $props();
</script>

{#each piecesOf(text, marked, look) as piece, index (index)}<span class="{piece.look} {piece.kind}">
    {piece.text}
  </span>{/each}

<style>
  .grey,
  .control {
    color: var(--muted);
  }
  .red {
    color: var(--failing);
  }
  .green {
    color: var(--ok);
  }
  .yellow {
    color: var(--warning);
  }
  .blue {
    color: var(--accent);
  }
  .magenta {
    color: var(--magenta);
  }
  .cyan {
    color: var(--cyan);
  }
  .tinted {
    background: var(--bg-hover);
  }
  .bold,
  .match {
    font-weight: 600;
  }
  .italic {
    font-style: italic;
  }
  .underline {
    text-decoration: underline;
  }
  .match {
    background: var(--warning-bg);
    color: var(--warning);
    box-shadow: 0 1px var(--warning);
  }
</style>
