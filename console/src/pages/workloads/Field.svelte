<!-- @component A text field with its hint or its problem. -->
<script lang="ts">
  interface Props {
    label: string;
    value: string;
    placeholder?: string;
    hint?: string;
    problem?: string;
  }
  let { label, value = $bindable(), placeholder, hint, problem }: Props = $props();
  const id = $props.id();
</script>

<div class="field">
  <label for={id}>{label}</label>
  <input
    {id}
    {placeholder}
    autocomplete="off"
    autocapitalize="off"
    spellcheck="false"
    aria-invalid={!!problem}
    aria-describedby={problem || hint ? `${id}-note` : undefined}
    bind:value
  />
  {#if problem || hint}<span id="{id}-note" class={problem ? 'text-failing' : 'muted'}
      >{problem ?? hint}</span
    >{/if}
</div>

<style>
  .field {
    flex: 1 1 150px;
  }
  [aria-invalid='true'] {
    border-color: var(--failing);
  }
  span {
    font-size: 12px;
  }
</style>
