<!-- @component A Service's addresses, ports, requests and pods. -->
<script lang="ts">
  import { can } from '../../lib/access.svelte';
  import { sources, type Row } from '../../lib/live';
  import { watch } from '../../lib/load.svelte';
  import { watchEntrances } from '../../lib/network/entrances.svelte';
  import { targetOf } from '../../lib/network/ports';
  import type { Service } from '../../lib/network/rules';
  import type { Pod } from '../../lib/pods/pod';
  import Section from '../../ui/Section.svelte';
  import Status from '../../ui/Status.svelte';
  import PodTable from '../pods/PodTable.svelte';
  import AccessPoints from './AccessPoints.svelte';
  import Requests from './Requests.svelte';

  const { object, row }: { object: Service; row: Row } = $props();
  const namespace = $derived(row.namespace ?? '');
  const { selector } = $derived(row.facts);
  const source = $derived(
    selector && can('watch', 'v1/pods', namespace)
      ? sources.podsOf(namespace, selector)
      : undefined,
  );
  const newest = watch<Pod>(
    () => source && { ...source, objects: true },
    () => ({ sort: 'age', limit: 5 }),
  );
  const containers = $derived(
    newest.list.rows.flatMap(({ object }) => [
      ...(object?.spec?.containers ?? []),
      ...(object?.spec?.initContainers ?? []),
    ]),
  );
  const entrances = watchEntrances(
    () => namespace,
    () => [row.name],
  );
  const ports = $derived(object.spec?.ports ?? []);
</script>

{#if ports.length > 0}
  <Section title="Ports">
    <div class="panel">
      <table>
        <thead><tr><th>Port</th><th>Goes to the pods' port</th></tr></thead>
        <tbody>
          {#each ports as port, index (index)}
            {const { text, doubt, isBroken } = $derived(targetOf(port, containers))}
            <tr>
              <td>
                {port.port}/{port.protocol}
                <span class="muted">
                  {[port.name, port.nodePort && `node port ${port.nodePort}`]
                    .filter(Boolean)
                    .join(', ')}
                </span>
              </td>
              <td>
                {#if doubt}<Status state={isBroken ? 'failing' : 'warning'} label={text} />
                  <span class="muted">{doubt}</span>{:else}{text}{/if}
              </td>
            </tr>
          {/each}
        </tbody>
      </table>
    </div>
  </Section>
  <Section title="Addresses">
    <AccessPoints services={[{ ...row, object }]} entrances={entrances.all} />
  </Section>
{/if}
{#if entrances.all.length > 0}<Requests {namespace} services={[row.name]} />{/if}
{#if source}
  <Section title="Pods">
    <PodTable {source}>
      {#snippet empty()}No pod has the labels {selector}.{/snippet}
    </PodTable>
  </Section>
{/if}

<style>
  td {
    width: 50%;
  }
</style>
