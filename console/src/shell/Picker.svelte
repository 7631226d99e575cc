<!-- @component A dialog in which typing narrows a list of choices. -->
<script lang="ts">
  import { tick } from 'svelte';
  import Dialog from '../ui/Dialog.svelte';
  import type { Choice } from './choices';

  interface Props {
    title: string;
    placeholder: string;
    text: string;
    choices: Choice[];
    empty: string;
    onclose: () => void;
  }
  let { title, placeholder, text = $bindable(), choices, empty, onclose }: Props = $props();
  const id = $props.id();
  // Live results move, so the mark follows its choice.
  let marked = $state<string>();
  const position = $derived(
    Math.max(
      0,
      choices.findIndex((choice) => choice.id === marked),
    ),
  );

  async function pick(choice: Choice | undefined) {
    if (!choice) return;
    onclose();
    // The dialog returns the focus first.
    await tick();
    choice.pick();
  }

  function press(event: KeyboardEvent) {
    if (event.isComposing) return;
    if (event.key === 'Enter') {
      void pick(choices[position]);
    } else if (event.key === 'ArrowDown' || event.key === 'ArrowUp') {
      const next =
        (position + (event.key === 'ArrowDown' ? 1 : choices.length - 1)) % choices.length;
      marked = choices[next]?.id;
      document.getElementById(`${id}-${next}`)?.scrollIntoView({ block: 'nearest' });
    } else return;
    event.preventDefault();
  }
</script>

<Dialog {title} {onclose} bare>
  <input
    role="combobox"
    aria-label={title}
    aria-controls={id}
    aria-expanded={choices.length > 0}
    aria-autocomplete="list"
    aria-activedescendant={choices.length > 0 ? `${id}-${position}` : undefined}
    autocomplete="off"
    autocapitalize="off"
    spellcheck="false"
    maxlength="200"
    {placeholder}
    bind:value={text}
    oninput={() => (marked = undefined)}
    onkeydown={press}
  />
  <div {id} role="listbox" aria-label="Results" hidden={choices.length === 0}>
    {#each choices as choice, index (choice.id)}
      <!-- svelte-ignore a11y_click_events_have_key_events (the input handles the keys) -->
      <div
        id="{id}-{index}"
        role="option"
        tabindex="-1"
        aria-selected={index === position}
        onclick={() => pick(choice)}
        onpointermove={() => (marked = choice.id)}
      >
        <span class="truncate">{choice.label}</span><span class="muted truncate">
          {choice.hint}
        </span>
      </div>
    {/each}
  </div>
  {#if choices.length === 0}<p class="muted padded" role="status">{empty}</p>{/if}
</Dialog>

<style>
  input {
    width: 100%;
    padding: 12px 16px;
    border-width: 0 0 1px;
    border-color: var(--border);
    border-radius: 0;
    outline: 0;
    font-size: 15px;
  }
  [role='listbox'] {
    max-height: min(400px, 60dvh);
    padding: 6px;
    overflow-y: auto;
  }
  [role='option'] {
    display: flex;
    justify-content: space-between;
    gap: 16px;
    padding: 6px 10px;
    border-radius: var(--radius);
    cursor: pointer;
  }
  [aria-selected='true'] {
    background: var(--accent-bg);
  }
</style>
