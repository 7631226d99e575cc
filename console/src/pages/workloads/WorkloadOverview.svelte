<script lang="ts">
  import { releaseOwning } from '../../lib/helm/owner';
  import { sources, type Row } from '../../lib/live';
  import { href, hrefOf } from '../../lib/router.svelte';
  import type { Application } from '../../lib/workloads/application.svelte';
  import { templateOf, type Revision, type Workload } from '../../lib/workloads/workload';
  import Age from '../../ui/Age.svelte';
  import Conditions from '../../ui/Conditions.svelte';
  import Events from '../../ui/Events.svelte';
  import Labels from '../../ui/Labels.svelte';
  import LiveTable from '../../ui/LiveTable.svelte';
  import ObjectLink from '../../ui/ObjectLink.svelte';
  import Section from '../../ui/Section.svelte';
  import ContainerSpec from '../pods/ContainerSpec.svelte';
  import PodTable from '../pods/PodTable.svelte';
  import Usage from '../pods/Usage.svelte';
  import AccessPoints from '../resources/AccessPoints.svelte';
  import Requests from '../resources/Requests.svelte';
  import Volumes from '../resources/Volumes.svelte';
  import Rollout from './Rollout.svelte';

  interface Props {
    row: Row;
    workload: Workload;
    revisions: Row<Revision>[];
    autoscaler?: Row;
    application: Application;
  }
  const { row, workload, revisions, autoscaler, application }: Props = $props();
  const { namespace = '', facts } = $derived(row);
  const release = $derived(releaseOwning(workload));
  const template = $derived(templateOf(workload));
  const strategy = $derived((workload.spec?.strategy ?? workload.spec?.updateStrategy)?.type);
  const podSource = $derived(
    facts.selector ? sources.podsOf(namespace, facts.selector) : undefined,
  );
  const { pods, services, entrances, claims } = $derived(application);
</script>

{#if services.length > 0}
  <Section title="Addresses"><AccessPoints {services} {entrances} /></Section>
{/if}
{#if entrances.length > 0}<Requests {namespace} services={services.map(({ name }) => name)} />{/if}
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
    total={pods.total}
    pods={pods.rows.map((pod) => ({ name: pod.name, node: pod.facts.node }))}
  />
{/if}
{#if claims.length > 0}
  <Section title="Volumes"><Volumes {namespace} {claims} pods={pods.rows} /></Section>
{/if}
{#if template}
  <Section title="Containers">
    {#each [...template.spec.containers, ...(template.spec.initContainers ?? [])] as container, index (container.name)}
      <div class="panel padded stack">
        <div class="row">
          <h3>{container.name}</h3>
          {#if index >= template.spec.containers.length}<span class="tag">init</span>{/if}
        </div>
        <dl class="facts">
          <dt>Image</dt>
          <dd class="mono">{container.image}</dd>
          {#each Object.entries( { Requests: container.resources?.requests, Limits: container.resources?.limits } ) as [title, amounts] (title)}
            <dt>{title}</dt>
            <dd>
              {Object.entries(amounts ?? {})
                .map((pair) => pair.join(' '))
                .join(', ') || 'None'}
            </dd>
          {/each}
        </dl>
        <ContainerSpec {namespace} spec={template.spec} {container} />
      </div>
    {/each}
  </Section>
{/if}
<div class="columns">
  <Section title="Details">
    <dl class="facts panel padded">
      {#if facts.schedule}<dt>Schedule</dt>
        <dd class="mono">{facts.schedule}</dd>{/if}
      {#if strategy}<dt>Strategy</dt>
        <dd>{strategy}</dd>{/if}
      {#if autoscaler}<dt>Autoscaler</dt>
        <dd><a href={hrefOf(autoscaler)}>{autoscaler.name}</a></dd>{/if}
      {#if facts.owner}<dt>Owner</dt>
        <dd><ObjectLink to={{ ...facts.owner, namespace }} /></dd>{/if}
      {#if release}<dt>Helm release</dt>
        <dd><a href={href(`/helm/${release}`)}>{release}</a></dd>{/if}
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
