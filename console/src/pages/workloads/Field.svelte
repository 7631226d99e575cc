<!-- @component A text field with its hint or its problem. -->
<script lang="ts">
  import { tick } from 'svelte';

  interface Props {
    label: string;
    value: string;
    placeholder?: string;
    hint?: string;
    problem?: string;
    /** Suggestions. */
    choices?: string[];
    /** Hides the value. */
    secret?: boolean;
    /** A pasted text may have several lines, as a key in PEM has. */
    takesLines?: boolean;
    disabled?: boolean;
  }
  let {
    label,
    value = $bindable(),
    placeholder,
    hint,
    problem,
    choices,
    secret,
    takesLines,
    disabled,
  }: Props = $props();
  const id = $props.id();
  /** An input would drop the line breaks. Once true it stays so, or the field would lose the focus. */
  let hadLines = $state(false);
  const hasLines = $derived(hadLines || value.includes('\n'));

  async function paste(event: ClipboardEvent & { currentTarget: HTMLInputElement }) {
    const text = event.clipboardData?.getData('text') ?? '';
    if (!takesLines || !text.trim().includes('\n')) return;
    event.preventDefault();
    const { selectionStart, selectionEnd } = event.currentTarget;
    value =
      value.slice(0, selectionStart ?? 0) +
      text.replaceAll('\r\n', '\n') +
      value.slice(selectionEnd ?? 0);
    await tick();
    document.getElementById(id)?.focus();
  }
</script>

<div class="field">
  <label for={id}>{label}</label>
  {#if hasLines}
    <textarea
      {id}
      class={['mono', { secret }]}
      rows="3"
      spellcheck="false"
      onfocus={() => (hadLines = true)}
      bind:value></textarea>
  {:else}
    <input
      {id}
      {placeholder}
      {disabled}
      type={secret ? 'password' : 'text'}
      list={choices?.length ? `${id}-choices` : undefined}
      autocomplete={secret ? 'new-password' : 'off'}
      autocapitalize="off"
      spellcheck="false"
      aria-invalid={!!problem}
      aria-describedby={problem || hint ? `${id}-note` : undefined}
      onpaste={paste}
      bind:value
    />
  {/if}
  {#if choices?.length}
    <datalist id="{id}-choices">
      {#each choices as choice (choice)}<option value={choice}></option>{/each}
    </datalist>
  {/if}
  {#if problem || hint}<span id="{id}-note" class={problem ? 'text-failing' : 'muted'}>
      {problem ?? hint}
    </span>{/if}
</div>

<style>
  .field {
    flex: 1 1 110px;
  }
  [aria-invalid='true'] {
    border-color: var(--failing);
  }
  .secret {
    -webkit-text-security: disc;
  }
  input:disabled {
    background: var(--bg-subtle);
    color: var(--muted);
  }
  span {
    font-size: 12px;
  }
</style>
