<!-- @component Adds a key to a ConfigMap or a Secret, or edits the one that `existing` names. -->
<script lang="ts">
  import { api } from '../../lib/api';
  import type { Row } from '../../lib/live';
  import { apiPath, kubectl } from '../../lib/resource';
  import Action from '../../ui/Action.svelte';
  import { patchOf } from './values';

  const {
    row,
    allowed,
    existing,
  }: { row: Row; allowed: boolean; existing?: { key: string; text: string } } = $props();
  let key = $state('');
  let text = $state('');
  // A Secret's value must not reach a shell's history.
  const shown = $derived(
    JSON.stringify(
      patchOf(row.kind, key, row.kind === 'Secret' || text.length > 200 ? 'VALUE' : text),
    ),
  );

  async function run() {
    if (!existing && row.facts.keys?.includes(key))
      throw new Error(`The key ${key} exists. Edit it, or choose another name.`);
    await api.patch(apiPath(row.resource, row.namespace, row.name), patchOf(row.kind, key, text));
  }
</script>

<Action
  label={existing ? 'Edit' : 'Add key'}
  title="{existing ? `Edit ${existing.key} of` : 'Add a key to'} {row.name}"
  command={kubectl(
    row.namespace,
    'patch',
    row.kind.toLowerCase(),
    row.name,
    '--type=merge',
    '-p',
    shown,
  )}
  {allowed}
  {run}
  done="Saved {key}"
  onopen={() => ([key, text] = [existing?.key ?? '', existing?.text ?? ''])}
>
  {#if !existing}
    <label class="field">
      Key <input
        required
        pattern="[\-._a-zA-Z0-9]+"
        title="Letters, digits, -, _ and ."
        bind:value={key}
      />
    </label>
  {/if}
  <label class="field">
    Value <textarea class="mono" rows="8" spellcheck="false" bind:value={text}></textarea>
  </label>
</Action>
