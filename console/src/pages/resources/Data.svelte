<!-- @component The keys of a ConfigMap or a Secret. A Secret's values reach the page only when the user asks for one. -->
<script lang="ts">
  import { SvelteSet } from 'svelte/reactivity';
  import { can } from '../../lib/access.svelte';
  import { api, download } from '../../lib/api';
  import { bytes } from '../../lib/format';
  import type { Row } from '../../lib/live';
  import { load } from '../../lib/load.svelte';
  import { apiPath, kubectl } from '../../lib/resource';
  import Action from '../../ui/Action.svelte';
  import Copy from '../../ui/Copy.svelte';
  import Empty from '../../ui/Empty.svelte';
  import Failure from '../../ui/Failure.svelte';
  import Section from '../../ui/Section.svelte';
  import SetKey from './SetKey.svelte';
  import { patchOf, valueOf, type Holder } from './values';

  const { object, row }: { object: Holder; row: Row } = $props();
  const { resource, namespace, name, kind } = $derived(row);
  const path = $derived(apiPath(resource, namespace, name));
  const revealed = new SvelteSet<string>();
  const wantedVersion = $derived(revealed.size > 0 ? object.metadata.resourceVersion : undefined);
  const secret = load((signal) => (wantedVersion ? api.get<Holder>(path, { signal }) : undefined));
  const mayEdit = $derived(!object.immutable && can('patch', resource, namespace, name));
</script>

<Section title="Data">
  {#snippet actions()}<SetKey {row} allowed={mayEdit} />{/snippet}
  {#if secret.failure}<Failure failure={secret.failure} />{/if}
  {#each row.facts.keys ?? [] as key (key)}
    {const holder = $derived(
      kind !== 'Secret' ? object : revealed.has(key) ? secret.value : undefined,
    )}
    {const value = $derived(holder && valueOf(holder, key))}
    {const removal = $derived(patchOf(kind, key, null))}
    <div class="panel" role="group" aria-label={key}>
      <div class="row head">
        <code class="spacer">{key}</code>
        {#if value?.text !== undefined}<Copy text={value.text} label="the value" />{/if}
        {#if value}<button class="quiet" onclick={() => download(key, new Blob([value.bytes]))}>
            Download
          </button>{/if}
        {#if kind === 'Secret' && can('get', resource, namespace, name)}
          <button onclick={() => revealed.delete(key) || revealed.add(key)}>
            {revealed.has(key) ? 'Hide' : 'Reveal'}
          </button>
        {/if}
        {#if value?.text !== undefined}<SetKey
            {row}
            allowed={mayEdit}
            existing={{ key, text: value.text }}
          />{/if}
        <Action
          label="Remove"
          title="Remove {key} from {name}"
          danger
          allowed={mayEdit}
          done="Removed {key}"
          run={() => api.patch(path, removal)}
          command={kubectl(
            namespace,
            'patch',
            kind.toLowerCase(),
            name,
            '--type=merge',
            '-p',
            JSON.stringify(removal),
          )}
        />
      </div>
      {#if value}<pre class={['padded', { muted: !value.text }]}>{value.text ||
            (value.bytes.length > 0 ? `Binary, ${bytes(value.bytes.length)}` : 'Empty')}</pre>{/if}
    </div>
  {:else}
    <div class="panel">
      <Empty title="No keys">{mayEdit ? 'Choose Add key to store a value.' : ''}</Empty>
    </div>
  {/each}
</Section>

<style>
  .head {
    min-height: 38px;
    padding: 4px 6px 4px 12px;
    background: var(--bg-subtle);
    overflow-wrap: anywhere;
  }
</style>
