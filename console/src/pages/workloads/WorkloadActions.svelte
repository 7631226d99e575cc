<script lang="ts">
  import { can } from '../../lib/access.svelte';
  import { api } from '../../lib/api';
  import type { Row } from '../../lib/live';
  import { apiPath, kubectl } from '../../lib/resource';
  import { href } from '../../lib/router.svelte';
  import {
    imagesPatch,
    jobOf,
    restartPatch,
    templateOf,
    type Revision,
    type Traits,
    type Workload,
  } from '../../lib/workloads/workload';
  import Action from '../../ui/Action.svelte';
  import DeleteAction from '../../ui/DeleteAction.svelte';
  import RollbackAction from './RollbackAction.svelte';

  const JOBS = 'batch/v1/jobs';
  const PAUSES: Partial<Record<string, string>> = {
    Deployment: 'The pods keep running. Changes of their template wait until you resume it.',
    CronJob: 'No new Jobs start until you resume it. Running ones go on.',
    Job: 'Its running pods are deleted. New ones start when you resume it.',
  };

  interface Props {
    row: Row;
    workload: Workload;
    traits: Traits;
    revisions: Row<Revision>[];
    autoscaler?: string;
  }
  const { row, workload, traits, revisions, autoscaler }: Props = $props();
  const { resource, namespace, name, kind } = $derived(row);
  const path = $derived(apiPath(resource, namespace, name));
  const named = $derived(`${kind.toLowerCase()}/${name}`);
  const mayPatch = $derived(can('patch', resource, namespace, name));
  const isPaused = $derived(row.facts.paused === true);
  const isOnDelete = $derived(workload.spec?.updateStrategy?.type === 'OnDelete');

  let replicas = $state<number | null>(1);
  let images = $state<{ name: string; image: string }[]>([]);
  let job = $state.raw<ReturnType<typeof jobOf>>();
  /** Fixed when the dialog opens, so that another user's change does not reverse it. */
  let pauses = $state(true);
  const trimmed = $derived(images.map(({ name, image }) => ({ name, image: image.trim() })));
  const pausePatch = $derived({ spec: { [traits.pause ?? '']: pauses } });

  function readImages() {
    images =
      templateOf(workload)?.spec.containers.map(({ name, image = '' }) => ({ name, image })) ?? [];
  }
</script>

{#if kind === 'Deployment' && mayPatch}
  <a class="button" data-action href={href(`/deploy/${namespace}/${name}`)}>Edit</a>
{/if}

<Action
  label="Scale"
  title="Scale {name}"
  done="Scaled {name} to {replicas}"
  allowed={!!traits.scales && can('patch', `${resource}/scale`, namespace, name)}
  command={kubectl(namespace, 'scale', named, `--replicas=${replicas ?? ''}`)}
  onopen={() => (replicas = workload.spec?.replicas ?? 1)}
  run={() => api.patch(`${path}/scale`, { spec: { replicas } })}
>
  <label class="field">
    Replicas <input type="number" required min="0" step="1" bind:value={replicas} />
  </label>
  {#if autoscaler}<p class="notice warning">
      The autoscaler {autoscaler} will change any number but 0 again. Edit its bounds instead.
    </p>{/if}
</Action>

<Action
  label="Run now"
  title="Run {name} now"
  done="Started {job?.metadata.name}"
  allowed={kind === 'CronJob' && can('create', JOBS, namespace)}
  command={kubectl(namespace, 'create', 'job', job?.metadata.name ?? '', `--from=${named}`)}
  onopen={() => (job = jobOf(workload, new Date()))}
  run={() => api.post(apiPath(JOBS, namespace), job)}
>
  <p>This starts one Job, even if another one still runs.</p>
</Action>

<Action
  label="Set image"
  title="Set the images of {name}"
  done="Updated {name}"
  allowed={kind !== 'Job' && mayPatch}
  command={kubectl(
    namespace,
    'set',
    'image',
    named,
    ...trimmed.map((one) => `${one.name}=${one.image}`),
  )}
  onopen={readImages}
  run={() => api.patch(path, imagesPatch(workload, trimmed), 'strategic')}
>
  {#each images as one (one.name)}
    <label class="field">
      Image of {one.name}
      <input class="mono" required spellcheck="false" bind:value={one.image} />
    </label>
  {/each}
</Action>

<Action
  label="Restart"
  title="Restart {name}"
  done="Restarting {name}"
  allowed={!!traits.revisions && !isPaused && mayPatch}
  command={kubectl(namespace, 'rollout', 'restart', named)}
  run={() => api.patch(path, restartPatch(new Date()))}
>
  <p>
    {isOnDelete
      ? 'With the strategy OnDelete, a pod is replaced only when you delete it.'
      : 'A rollout replaces all its pods.'}
  </p>
</Action>

<RollbackAction {row} {workload} choices={revisions.slice(1)} />

<Action
  label={isPaused ? 'Resume' : 'Pause'}
  title="{pauses ? 'Pause' : 'Resume'} {name}"
  done="{pauses ? 'Paused' : 'Resumed'} {name}"
  allowed={!!traits.pause && row.state !== 'done' && mayPatch}
  command={traits.pause === 'paused'
    ? kubectl(namespace, 'rollout', pauses ? 'pause' : 'resume', named)
    : kubectl(namespace, 'patch', named, '-p', JSON.stringify(pausePatch))}
  onopen={() => (pauses = !isPaused)}
  run={() => api.patch(path, pausePatch)}
>
  {#if pauses}<p>{PAUSES[kind]}</p>{/if}
</Action>

<DeleteAction target={row} then={href('/workloads')} />
