<script lang="ts">
  import { can } from '../../lib/access.svelte';
  import { containersOf, type Pod } from '../../lib/pods/pod';
  import { hrefOf } from '../../lib/router.svelte';
  import Age from '../../ui/Age.svelte';
  import Conditions from '../../ui/Conditions.svelte';
  import Events from '../../ui/Events.svelte';
  import Labels from '../../ui/Labels.svelte';
  import ObjectLink from '../../ui/ObjectLink.svelte';
  import Section from '../../ui/Section.svelte';
  import ContainerCard from './ContainerCard.svelte';
  import Usage from './Usage.svelte';

  const { pod, mayRead }: { pod: Pod; mayRead: boolean } = $props();
  const {
    name,
    namespace = '',
    labels,
    ownerReferences = [],
    creationTimestamp,
  } = $derived(pod.metadata);
  const node = $derived(pod.spec?.nodeName);
  const hasRun = $derived(
    containersOf(pod).some(
      ({ status }) => status?.restartCount || (status?.state && !status.state.waiting),
    ),
  );
</script>

<Section title="Containers">
  <div class="columns">
    {#each containersOf(pod) as container (container.name)}
      <ContainerCard
        {namespace}
        pod={name}
        spec={pod.spec ?? { containers: [] }}
        {container}
        {mayRead}
      />
    {/each}
  </div>
</Section>
{#if hasRun}<Usage {namespace} pods={[{ name, node }]} spec={pod.spec} />{/if}
<div class="columns">
  <Section title="Details">
    <dl class="facts panel padded">
      <dt>Node</dt>
      <dd>
        {#if node && can('watch', 'v1/nodes')}<a
            href={hrefOf({ resource: 'v1/nodes', name: node })}
          >
            {node}
          </a>{:else}{node ?? 'None yet'}{/if}
      </dd>
      <dt>Addresses</dt>
      <dd>{pod.status?.podIPs?.map(({ ip }) => ip).join(', ') || 'None'}</dd>
      {#each ownerReferences as owner, index (index)}<dt>Owner</dt>
        <dd><ObjectLink to={{ ...owner, namespace }} /></dd>{/each}
      <dt>Service account</dt>
      <dd>{pod.spec?.serviceAccountName ?? 'default'}</dd>
      {#if pod.status?.qosClass}<dt>Quality of service</dt>
        <dd>{pod.status.qosClass}</dd>{/if}
      <dt>Created</dt>
      <dd><Age time={creationTimestamp} /> ago</dd>
      <dt>Labels</dt>
      <dd><Labels {labels} /></dd>
    </dl>
  </Section>
  {#if pod.status?.conditions?.length}
    <Section title="Conditions"><Conditions conditions={pod.status.conditions} /></Section>
  {/if}
</div>
<Section title="Events"><Events of={{ kind: 'Pod', namespace, name }} /></Section>
