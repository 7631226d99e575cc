<script lang="ts">
  import { can } from '../../lib/access.svelte';
  import { api, type ApiObject } from '../../lib/api';
  import { load } from '../../lib/load.svelte';
  import { apiPath, kubectl, qualifiedName } from '../../lib/resource';
  import { guardEdits } from '../../lib/router.svelte';
  import type { Target } from '../../lib/routes';
  import { edit } from '../../lib/yaml/change';
  import { editable, objectsIn, toYaml } from '../../lib/yaml/text';
  import Await from '../Await.svelte';
  import Copy from '../Copy.svelte';
  import Empty from '../Empty.svelte';
  import YamlEditor from '../YamlEditor.svelte';
  import Review from './Review.svelte';

  const { target }: { target: Target } = $props();
  const { resource, namespace, name } = $derived(target);
  let isRevealed = $state(false);
  let showsStatus = $state(false);
  const isHidden = $derived(resource === 'v1/secrets' && !isRevealed);
  const path = $derived(apiPath(resource, namespace, name));
  const loaded = load((signal) => (isHidden ? undefined : api.get<ApiObject>(path, { signal })));
  const original = $derived(loaded.value ? toYaml(editable(loaded.value)) : '');
  let text = $derived(original);
  const mayEdit = $derived(can('patch', resource, namespace, name));

  guardEdits(() => text !== original);

  function reload() {
    text = original;
    loaded.reload();
  }
</script>

{#if isHidden}
  <div class="panel">
    <Empty title="The YAML contains the Secret's values">
      <button onclick={() => (isRevealed = true)}>Show it</button>
    </Empty>
  </div>
{:else}
  <Await {loaded}>
    {#snippet children(object)}
      <div class="stack">
        <div class="row">
          {#if mayEdit}
            <Review
              changes={() => [edit({ resource, namespace, name }, object, objectsIn(text))]}
              command={kubectl(namespace, 'edit', `${qualifiedName(resource)}/${name}`)}
              disabled={text === original}
              ondone={reload}
            />
          {/if}
          <button onclick={reload}>{text === original ? 'Reload' : 'Discard changes'}</button>
          <span class="spacer"></span>
          {#if object.status}<button
              class="quiet"
              aria-pressed={showsStatus}
              onclick={() => (showsStatus = !showsStatus)}
            >
              Status
            </button>{/if}
          <Copy {text} label="the YAML" />
        </div>
        {#if showsStatus}<pre class="panel padded">{toYaml({ status: object.status })}</pre>{/if}
        <YamlEditor bind:value={text} label="YAML of {name}" readonly={!mayEdit} />
      </div>
    {/snippet}
  </Await>
{/if}
