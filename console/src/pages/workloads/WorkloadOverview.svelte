<script lang="ts">
  import { sources, type Row } from '../../lib/live';
  import { watch } from '../../lib/load.svelte';
  import { hrefOf } from '../../lib/router.svelte';
  import { selects, templateOf, type Revision, type Workload } from '../../lib/workloads/workload';
  import Age from '../../ui/Age.svelte';
  import Conditions from '../../ui/Conditions.svelte';
  import Events from '../../ui/Events.svelte';
  import Labels from '../../ui/Labels.svelte';
  import LiveTable from '../../ui/LiveTable.svelte';
  import ObjectLink from '../../ui/ObjectLink.svelte';
  import Section from '../../ui/Section.svelte';
  import PodTable from '../pods/PodTable.svelte';
  import Usage from '../pods/Usage.svelte';
  import Rollout from './Rollout.svelte';

  interface Props {
    row: Row;
    workload: Workload;
    revisions: Row<Revision>[];
    autoscaler?: Row;
  }
  const { row, workload, revisions, autoscaler }: Props = $props();
  const { namespace = '', facts } = $derived(row);
  const template = $derived(templateOf(workload));
  const strategy = $derived((workload.spec?.strategy ?? workload.spec?.updateStrategy)?.type);
  const podSource = $derived(
    facts.selector ? sources.podsOf(namespace, facts.selector) : undefined,
  );
  const pods = watch(
    () => podSource,
    () => ({ sort: 'name', limit: 200, states: ['failing', 'warning', 'progressing', 'ok'] }),
  );
  const allServices = watch(
    () => ({ kinds: ['v1/services'], namespaces: [namespace] }),
    () => ({ sort: 'name', limit: 500 }),
  );
  const services = $derived(
    allServices.list.rows.filter((one) => selects(one.facts.selector, template?.metadata?.labels)),
  );
</script>

{#if row.kind === 'CronJob'}
  <Section title="Runs">
    <LiveTable
      label="Jobs"
      source={sources.ownedBy('batch/v1/jobs', namespace, row.uid)}
      sort="age"
      columns={['name', 'state', 'error', 'age']}
    >
      {#snippet empty()}The schedule starts them, and only the last few are kept.{/snippet}
    </LiveTable>
  </Section>
{:else}
  <Rollout {row} {revisions} />
  <Section title="Pods">
    <PodTable source={podSource}>
      {#snippet empty()}If it should have some, its last error or its events say why.{/snippet}
    </PodTable>
  </Section>
  <Usage
    {namespace}
    selector={facts.selector}
    spec={template?.spec}
    total={pods.list.total}
    pods={pods.list.rows.map((pod) => ({ name: pod.name, node: pod.facts.node }))}
  />
{/if}
<div class="columns">
  <Section title="Details">
    <dl class="facts panel padded">
      <dt>Images</dt>
      <dd class="mono">
        {#each facts.images ?? [] as image, index (index)}<div>{image}</div>{/each}
      </dd>
      {#if facts.schedule}<dt>Schedule</dt>
        <dd class="mono">{facts.schedule}</dd>{/if}
      {#if strategy}<dt>Strategy</dt>
        <dd>{strategy}</dd>{/if}
      {#each services as service (service.uid)}<dt>Service</dt>
        <dd><a href={hrefOf(service)}>{service.name}</a></dd>{/each}
      {#if autoscaler}<dt>Autoscaler</dt>
        <dd><a href={hrefOf(autoscaler)}>{autoscaler.name}</a></dd>{/if}
      {#if facts.owner}<dt>Owner</dt>
        <dd><ObjectLink to={{ ...facts.owner, namespace }} /></dd>{/if}
      <dt>Created</dt>
      <dd><Age time={row.created} /> ago</dd>
      <dt>Labels</dt>
      <dd><Labels labels={workload.metadata.labels} /></dd>
    </dl>
  </Section>
  {#if workload.status?.conditions?.length}
    <Section title="Conditions"><Conditions conditions={workload.status.conditions} /></Section>
  {/if}
</div>
<Section title="Events"><Events of={row} /></Section>
