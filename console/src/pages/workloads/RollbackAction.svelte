<script lang="ts">
  import { can } from '../../lib/access.svelte';
  import { api } from '../../lib/api';
  import type { Row } from '../../lib/live';
  import { apiPath, kubectl } from '../../lib/resource';
  import {
    imagesOf,
    rollbackPatch,
    type Revision,
    type Workload,
  } from '../../lib/workloads/workload';
  import Action from '../../ui/Action.svelte';

  const { row, workload, choices }: { row: Row; workload: Workload; choices: Row<Revision>[] } =
    $props();
  const { resource, namespace, name, kind } = $derived(row);
  /** The choices when the dialog opened. A rollout meanwhile must not change the one that the user has read. */
  let offered = $state.raw<Row<Revision>[]>([]);
  let index = $state(0);
  const chosen = $derived(offered[index]);

  function open() {
    offered = choices;
    index = 0;
  }

  async function run() {
    if (!chosen?.object) return;
    const { body, type } = rollbackPatch(workload, chosen.object);
    await api.patch(apiPath(resource, namespace, name), body, type);
  }
</script>

<Action
  label="Roll back"
  title="Roll back {name}"
  done="Rolling back {name}"
  onopen={open}
  {run}
  allowed={choices.length > 0 && !row.facts.paused && can('patch', resource, namespace, name)}
  command={kubectl(
    namespace,
    'rollout',
    'undo',
    `${kind.toLowerCase()}/${name}`,
    `--to-revision=${chosen?.facts.revision}`,
  )}
>
  {#if offered.length > 1}
    <label class="field">
      Revision
      <select bind:value={index}>
        {#each offered as { uid, facts, object }, position (uid)}<option value={position}>
            {facts.revision}: {facts.changeCause ?? imagesOf(object)}
          </option>{/each}
      </select>
    </label>
  {/if}
  <p>
    New pods get the template of revision {chosen?.facts.revision}, with
    <code>{imagesOf(chosen?.object)}</code>.
  </p>
</Action>

<style>
  code {
    overflow-wrap: anywhere;
  }
</style>
