<script lang="ts">
  import { can } from '../../lib/access.svelte';
  import { load } from '../../lib/load.svelte';
  import { kubectl } from '../../lib/resource';
  import Action from '../../ui/Action.svelte';
  import Await from '../../ui/Await.svelte';
  import Meter from '../../ui/Meter.svelte';
  import { clusterAround, drain, nameOf, plan, type Progress } from './drain';
  import { NODES, podsOf, type Pod } from './node';

  const { name }: { name: string } = $props();
  let consent = $state({ force: false, deleteEmptyDir: false });
  let progress = $state.raw<Progress>();
  let openings = $state(0);
  const planned = load((signal) => (openings > 0 ? podsOf(name, signal).then(plan) : undefined));
  const flags = $derived([
    ...(consent.force ? ['--force'] : []),
    ...(consent.deleteEmptyDir ? ['--delete-emptydir-data'] : []),
  ]);
  const names = (pods: Pod[]) => pods.map(nameOf).join(', ');

  function onopen() {
    consent = { force: false, deleteEmptyDir: false };
    progress = undefined;
    openings++;
  }

  async function run(signal: AbortSignal) {
    try {
      await drain(
        clusterAround(name, signal),
        { ...consent },
        (next) => (progress = signal.aborted ? progress : next),
        signal,
      );
    } catch (error) {
      if (!signal.aborted) onopen();
      throw error;
    }
  }
</script>

<Action
  label="Drain"
  title="Drain {name}"
  command={kubectl(undefined, 'drain', name, '--ignore-daemonsets', ...flags)}
  done="Drained {name}"
  danger
  {onopen}
  {run}
  allowed={can('patch', NODES, undefined, name) &&
    can('list', 'v1/pods') &&
    can('create', 'v1/pods/eviction')}
>
  {#if progress}
    {const gone = $derived(progress.total - progress.left.length)}
    <p role="status">{gone} of {progress.total} pods have left.</p>
    <Meter label="Pods that have left" used={gone} total={progress.total} />
    <dl class="facts">
      {#each progress.left as pod (pod.name)}<dt>{pod.name}</dt>
        <dd>{pod.waitsFor}</dd>{/each}
    </dl>
    <p class="muted">Closing this dialog stops the evictions. The node stays cordoned.</p>
  {:else}
    <Await loaded={planned}>
      {#snippet children({ leaving, unmanaged, withData })}
        <p>
          This cordons the node and evicts {leaving.length}
          {leaving.length === 1 ? 'pod' : 'pods'}, as fast as disruption budgets allow. Static pods
          and those of DaemonSets stay.
        </p>
        {#if unmanaged.length > 0}
          <label>
            <input type="checkbox" required bind:checked={consent.force} /> Delete the pods that
            nothing replaces: <span class="muted">{names(unmanaged)}</span>
          </label>
        {/if}
        {#if withData.length > 0}
          <label>
            <input type="checkbox" required bind:checked={consent.deleteEmptyDir} /> Delete the
            emptyDir data of <span class="muted">{names(withData)}</span>
          </label>
        {/if}
      {/snippet}
    </Await>
  {/if}
</Action>
