<!-- @component A sentence of the cluster, in which backticks mark code. A command gets a button that copies it. -->
<script lang="ts">
  import { piecesOf } from '../lib/findings';
  import { visible } from '../lib/logs/pieces';
  import Copy from './Copy.svelte';

  /** With `commands`, code of several words is a command. */
  const { text, commands = false }: { text: string; commands?: boolean } = $props();
  // A full stop would dangle behind the last command's button.
  const sentence = $derived(visible(commands ? text.replace(/`\.$/, '`') : text));
</script>

{#each piecesOf(sentence) as piece, index (index)}
  {#if piece.isCode}<code>{piece.text}</code>{#if commands && piece.text.includes(' ')}<span>
        <Copy text={piece.text} label="the command" />
      </span>{/if}{:else}{piece.text}{/if}
{/each}

<style>
  code {
    padding: 1px 4px;
    border-radius: 4px;
    background: var(--bg-hover);
    color: var(--text);
    white-space: pre-wrap;
    box-decoration-break: clone;
  }
  span :global(button) {
    position: relative;
    min-height: 24px;
    padding: 0 4px;
    font-size: 12px;
  }
  span :global(button.quiet) {
    color: var(--accent);
  }
</style>
