<script lang="ts">
  import { can } from '../../lib/access.svelte';
  import { pollFindings } from '../../lib/findings/poll.svelte';
  import { sources } from '../../lib/live';
  import { watch, watchOne } from '../../lib/load.svelte';
  import { href, hrefOf } from '../../lib/router.svelte';
  import { watchApplication } from '../../lib/workloads/application.svelte';
  import { TRAITS, templateOf, type Revision, type Workload } from '../../lib/workloads/workload';
  import Cause from '../../ui/Cause.svelte';
  import Empty from '../../ui/Empty.svelte';
  import Found from '../../ui/Found.svelte';
  import ObjectYaml from '../../ui/ObjectYaml.svelte';
  import Page from '../../ui/Page.svelte';
  import Status from '../../ui/Status.svelte';
  import Tabs from '../../ui/Tabs.svelte';
  import KeptLogs from '../pods/KeptLogs.svelte';
  import Logs from '../pods/Logs.svelte';
  import History from './History.svelte';
  import WorkloadActions from './WorkloadActions.svelte';
  import WorkloadOverview from './WorkloadOverview.svelte';

  const { plural, namespace, name }: { plural: string; namespace: string; name: string } = $props();
  const resource = $derived(sources.WORKLOAD_KINDS.find((kind) => kind.endsWith(`/${plural}`)));
  const traits = $derived(TRAITS[plural] ?? {});
  const target = $derived({ resource: resource ?? '', namespace, name });
  const watched = watchOne<Workload>(() => target);
  const row = $derived(watched.row);
  const application = watchApplication(() => row);
  const { amended } = pollFindings(() => namespace);
  const spec = $derived(row?.object && templateOf(row.object)?.spec);
  const containers = $derived(
    [...(spec?.containers ?? []), ...(spec?.initContainers ?? [])].map((one) => one.name),
  );
  const mayRead = $derived(can('get', 'v1/pods/log', namespace));

  const history = watch<Revision>(
    () =>
      row && traits.revisions
        ? { ...sources.ownedBy(traits.revisions, namespace, row.uid), objects: true }
        : undefined,
    () => ({ sort: 'age', limit: 100 }),
  );
  const revisions = $derived(
    history.list.rows.toSorted(
      (a, b) => Number(b.facts.revision ?? 0) - Number(a.facts.revision ?? 0),
    ),
  );
  const autoscalers = watch<{ spec: { scaleTargetRef: { kind: string; name: string } } }>(
    () =>
      traits.scales
        ? {
            kinds: ['autoscaling/v2/horizontalpodautoscalers'],
            namespaces: [namespace],
            objects: true,
          }
        : undefined,
    () => ({ limit: 100 }),
  );
  const autoscaler = $derived(
    autoscalers.list.rows.find(
      ({ object }) =>
        object?.spec.scaleTargetRef.name === name && object.spec.scaleTargetRef.kind === row?.kind,
    ),
  );
</script>

<Page
  title={name}
  trail={[
    { label: 'Workloads', href: href('/workloads') },
    { label: namespace, href: href('/workloads', { ns: namespace }) },
  ]}
>
  {#snippet status()}
    {#if row}
      {const { state, reason } = $derived(amended(row))}
      <span class="tag">{row.kind}</span><Status {state} label={reason} />
    {/if}
  {/snippet}
  {#snippet actions()}
    {#if row?.object}<WorkloadActions
        {row}
        workload={row.object}
        {traits}
        {revisions}
        autoscaler={autoscaler?.name}
      />{/if}
  {/snippet}
  {#if resource}
    {#if row}<Cause {row} parts={application.parts.concat(autoscaler ?? [])} />{/if}
    <Tabs
      tabs={[
        { id: 'overview', label: 'Overview' },
        mayRead && { id: 'logs', label: 'Logs' },
        !!traits.revisions && { id: 'history', label: 'History' },
        { id: 'yaml', label: 'YAML' },
      ]}
    >
      {#snippet children(tab)}
        {#if tab === 'logs'}
          <Logs {namespace} {plural} {name} {containers} />
        {:else}
          <Found list={watched.list}>
            {#snippet children(workload, row)}
              {#if tab === 'history'}
                <History {row} {workload} list={history.list} {revisions} />
              {:else if tab === 'yaml'}
                <ObjectYaml {target} />
              {:else}
                <WorkloadOverview {row} {workload} {revisions} {autoscaler} {application} />
              {/if}
            {/snippet}
          </Found>
          {#if mayRead && !row && watched.list.status === 'live'}<KeptLogs
              href={hrefOf(target, { tab: 'logs' })}
            />{/if}
        {/if}
      {/snippet}
    </Tabs>
  {:else}
    <div class="panel"><Empty title="{plural} are no workloads">Check the address.</Empty></div>
  {/if}
</Page>
