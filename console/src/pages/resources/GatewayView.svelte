<!-- @component A Gateway's listeners, and the routes that name it. -->
<script lang="ts">
  import { can } from '../../lib/access.svelte';
  import type { Row } from '../../lib/live';
  import { watch } from '../../lib/load.svelte';
  import { ROUTE_KINDS, faultIn, isOrdered, type Gateway } from '../../lib/network/rules';
  import Section from '../../ui/Section.svelte';
  import Status from '../../ui/Status.svelte';
  import CertificateLine from './CertificateLine.svelte';
  import Related from './Related.svelte';

  const { object, row }: { object: Gateway; row: Row } = $props();
  const namespace = $derived(row.namespace ?? '');
  const seesAll = $derived(can('watch', ROUTE_KINDS[0] ?? ''));
  const routes = watch(
    () => ({ kinds: ROUTE_KINDS, namespaces: seesAll ? [] : [namespace], withPods: true }),
    () => ({ limit: 500 }),
  );
  const isAttached = ({ facts }: Row) =>
    facts.parents?.some((parent) => parent.name === row.name && parent.namespace === namespace);
</script>

<Section title="Listeners">
  <div class="panel">
    <table>
      <thead><tr><th>Listener</th><th>State</th><th class="number">Routes</th></tr></thead>
      <tbody>
        {#each object.spec?.listeners ?? [] as { name, protocol, port, hostname, tls } (name)}
          {const told = $derived(object.status?.listeners?.find((one) => one.name === name))}
          {const fault = $derived(faultIn(told?.conditions))}
          <tr>
            <td>
              {name}
              <span class="muted">{protocol} at port {port}, for {hostname ?? 'any host'}</span>
            </td>
            <td>
              {#if fault}<Status state="failing" label={fault.reason} />
                <span class="muted">{fault.message}</span>
              {:else if told}<Status state="ok" label="Programmed" />
              {:else}<Status state="progressing" label="Pending" />{/if}
              {#each tls?.certificateRefs ?? [] as secret, index (index)}
                <CertificateLine
                  namespace={secret.namespace ?? namespace}
                  name={secret.name}
                  hosts={hostname ? [hostname] : []}
                  isOrdered={isOrdered(object)}
                />
              {/each}
            </td>
            <td class="number">{told?.attachedRoutes}</td>
          </tr>
        {/each}
      </tbody>
    </table>
  </div>
</Section>
<Related
  title="Routes"
  list={routes.list}
  keeps={isAttached}
  empty="No route names it in its parentRefs."
/>

<style>
  td {
    vertical-align: top;
  }
  td:first-child {
    width: 40%;
  }
  td .muted {
    overflow-wrap: anywhere;
  }
</style>
