<!-- @component A YAML editor with the schema's help. CodeMirror loads with the first editor. -->
<script lang="ts">
  import { untrack } from 'svelte';
  import { load } from '../lib/load.svelte';
  import Await from './Await.svelte';

  let {
    value = $bindable(),
    label,
    readonly = false,
  }: { value: string; label: string; readonly?: boolean } = $props();
  const library = load(() => import('../lib/yaml/editor'));
  let help = $state.raw<{ path: string; type: string; description: string }>();

  function edit(parent: HTMLElement) {
    const editor = library.value?.createEditor(parent, {
      text: untrack(() => value),
      label,
      readonly,
      onchange: (text) => (value = text),
      onhelp: (next) => (help = next),
    });
    $effect(() => editor?.setText(value));
    return () => editor?.destroy();
  }
</script>

<div class="panel">
  <Await loaded={library}>
    <div {@attach edit}></div>
    <p class="muted" title={help?.description}>
      {#if help}
        <code>{help.path}</code> ({help.type}) {help.description}
      {:else}
        The field under the cursor is explained here.
        {#if !readonly}Ctrl+Space lists fields. Escape and then Tab leaves the editor.{/if}
      {/if}
    </p>
  </Await>
</div>

<style>
  p {
    height: 68px;
    padding: 6px 12px;
    border-top: 1px solid var(--border);
    background: var(--bg-subtle);
    font-size: 12px;
    overflow: hidden;
  }
  code {
    color: var(--text);
  }
</style>
