<script lang="ts">
  import { can } from '../../lib/access.svelte';
  import { api } from '../../lib/api';
  import { apiPath, kubectl } from '../../lib/resource';
  import Action from '../../ui/Action.svelte';
  import DrainAction from './DrainAction.svelte';
  import { NODES, cordon, labelChanges, type Node } from './node';

  const { node }: { node: Node } = $props();
  const name = $derived(node.metadata.name);
  const allowed = $derived(can('patch', NODES, undefined, name));
  const verb = $derived(node.spec?.unschedulable ? 'Uncordon' : 'Cordon');
  /** The labels when the dialog opened, so that the patch keeps others' later changes. */
  let before = $state.raw<Record<string, string>>({});
  let text = $state('');
  const changes = $derived(labelChanges(before, text));

  function editLabels() {
    before = node.metadata.labels ?? {};
    text = Object.entries(before)
      .map(([key, value]) => `${key}=${value}\n`)
      .join('');
  }
</script>

<Action
  label="Label"
  title="Label {name}"
  command={kubectl(undefined, 'label', 'node', name, '--overwrite', ...changes.words)}
  {allowed}
  done="Labelled {name}"
  onopen={editLabels}
  run={() => api.patch(apiPath(NODES, undefined, name), { metadata: { labels: changes.patch } })}
>
  <label class="field">
    One KEY=VALUE on each line<textarea class="mono" rows="8" spellcheck="false" bind:value={text}
    ></textarea>
  </label>
</Action>
<Action
  label={verb}
  title="{verb} {name}"
  command={kubectl(undefined, verb.toLowerCase(), name)}
  {allowed}
  done="{verb}ed {name}"
  run={() => cordon(name, verb === 'Cordon')}
>
  <p>
    {verb === 'Cordon'
      ? 'The node gets no new pods. Its pods keep running.'
      : 'The node gets new pods again.'}
  </p>
</Action>
<DrainAction {name} />
