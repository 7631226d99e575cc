<!-- @component A line of JSON: its message and fields in a row, or all of it when it is open. -->
<script lang="ts">
  import { indented, summaryOf } from '../../lib/logs/json';
  import LogText from './LogText.svelte';

  /** The row shows no more of each value, and no more fields. */
  const VALUE_MAX = 200;
  const MESSAGE_MAX = 2000;
  const FIELDS_MAX = 30;

  interface Props {
    json: string;
    hasLevel: boolean;
    marked?: RegExp;
    isOpen: boolean;
    ontoggle: () => void;
  }
  const { json, hasLevel, marked, isOpen, ontoggle }: Props = $props();
  const { message, fields } = $derived(summaryOf(json, hasLevel));
  const cut = (text: string, most: number) =>
    text.length > most ? `${text.slice(0, most)}…` : text;
  const rest = $derived(
    fields
      .slice(0, FIELDS_MAX)
      .map(([key, value]) => ` \u001b[2m${cut(key, VALUE_MAX)}=\u001b[0m${cut(value, VALUE_MAX)}`)
      .join('') + (fields.length > FIELDS_MAX ? ' …' : ''),
  );
</script>

<button aria-label="All fields" aria-expanded={isOpen} onclick={ontoggle}></button><LogText
  text={cut(message.replace(/\r?\n[^]*/, ' …'), MESSAGE_MAX)}
  {marked}
  look={{ bold: true }}
/><LogText text={message ? rest : rest.slice(1)} {marked} />{#if isOpen}<span class="whole">
    {#each indented(json).split('\n') as text, index (index)}<span>
        <LogText {text} {marked} />
      </span>{/each}
  </span>{/if}

<style>
  button {
    width: 24px;
    height: 24px;
    min-height: 0;
    margin: -3px 0 -3px -6px;
    padding: 0;
    border: 0;
    background: none;
    vertical-align: top;
  }
  button::before {
    content: '';
    width: 5px;
    height: 8px;
    background: var(--muted);
    clip-path: polygon(0 0, 100% 50%, 0 100%);
  }
  [aria-expanded='true']::before {
    rotate: 90deg;
  }
  .whole {
    display: grid;
    margin: 4px 0 4px 2px;
    padding-left: 15px;
    border-left: 1px solid var(--border-strong);
  }
</style>
