<!-- @component The rules of an Ingress or a route, with the state of each Service, certificate and Gateway that they need. -->
<script lang="ts">
  import { pageFindings } from '../../lib/findings/poll.svelte';
  import type { Row } from '../../lib/live';
  import { watch } from '../../lib/load.svelte';
  import { watchParents } from '../../lib/network/gateways.svelte';
  import {
    SERVICES,
    parentStatusOf,
    faultIn,
    isOrdered,
    rulesOf,
    type Backend,
    type Ingress,
    type Route,
  } from '../../lib/network/rules';
  import { hrefOf } from '../../lib/router.svelte';
  import ObjectLink from '../../ui/ObjectLink.svelte';
  import Section from '../../ui/Section.svelte';
  import Status from '../../ui/Status.svelte';
  import CertificateLine from './CertificateLine.svelte';
  import Requests from './Requests.svelte';
  import Url from './Url.svelte';

  const { object, row }: { object: Ingress | Route; row: Row } = $props();
  const namespace = $derived(row.namespace ?? '');
  const { amended } = pageFindings();
  const parents = watchParents(() => [object]);
  const rules = $derived(rulesOf(object, parents.gateways));
  const tls = $derived((object as Ingress).spec?.tls ?? []);
  const parentRefs = $derived((object as Route).spec?.parentRefs ?? []);
  const services = watch(
    () => ({ kinds: [SERVICES], namespaces: [namespace], withPods: true }),
    () => ({ sort: 'name', limit: 500 }),
  );

  function stateOf(backend: Backend): Pick<Row, 'state' | 'reason' | 'error'> | undefined {
    if (backend.kind !== 'Service' || backend.namespace !== namespace) return undefined;
    const { rows, total, status } = services.list;
    const service = rows.find(({ name }) => name === backend.name);
    if (!service)
      return status === 'live' && rows.length === total
        ? { state: 'failing', reason: 'Does not exist' }
        : undefined;
    const { ports } = service.facts;
    if (ports?.length && backend.port && !ports.includes(backend.port))
      return { state: 'failing', reason: 'No such port', error: `it has ${ports.join(', ')}` };
    return amended(service);
  }
</script>

<Section title="Rules">
  <div class="panel">
    <table>
      <thead><tr><th>Requests</th><th>Go to</th></tr></thead>
      <tbody>
        {#each rules as { hosts, matches, filters, backends, urls }, index (index)}
          {const isPlain = $derived(
            matches.length <= 1 &&
              hosts.length === urls.length &&
              urls.length > 0 &&
              urls.every((url) => url.replace(/^\w+:..[^/]*/, '') === (matches[0] ?? '/')),
          )}
          <tr>
            <td>
              {#each urls as url (url)}<div><Url {url} /></div>{/each}
              <div class={{ muted: urls.length > 0 }} hidden={isPlain}>
                {hosts.join(', ') || 'Any host'}{#if matches.length > 0}: <span class="mono">
                    {matches.join(' or ')}
                  </span>{/if}
              </div>
            </td>
            <td>
              {#each backends as backend, index (index)}
                {const told = $derived(stateOf(backend))}
                <div class="row">
                  <span>
                    {#if backend.kind === 'Service'}<a
                        href={hrefOf({ ...backend, resource: SERVICES })}
                      >
                        {backend.name}
                      </a>{:else}{backend.kind} {backend.name}{/if}{backend.port &&
                      `:${backend.port}`}
                  </span>
                  {#if backend.namespace !== namespace}<span class="muted">
                      in {backend.namespace}
                    </span>{/if}
                  {#if backends.length > 1}<span class="tag">
                      {Math.round(100 * backend.share)} %
                    </span>{/if}
                  {#if told}<Status state={told.state} label={told.reason} /><span class="muted">
                      {told.error}
                    </span>{/if}
                </div>
              {:else}
                <span class="muted">No backend</span>
              {/each}
              {#each filters as filter, index (index)}<span class="tag">{filter}</span>{/each}
            </td>
          </tr>
        {:else}
          <tr><td colspan="2" class="muted">It has no rules.</td></tr>
        {/each}
      </tbody>
    </table>
  </div>
</Section>
{#if tls.length > 0}
  <Section title="Certificates">
    <div class="panel padded stack">
      {#each tls as { hosts = [], secretName }, index (index)}
        {#if secretName}
          <CertificateLine {namespace} name={secretName} {hosts} isOrdered={isOrdered(object)} />
        {:else}
          <p>{hosts.join(', ') || 'All hosts'}: the default certificate.</p>
        {/if}
      {/each}
    </div>
  </Section>
{/if}
{#if parentRefs.length > 0}
  <Section title="Gateways">
    <div class="panel padded stack">
      {#each parentRefs as parent, index (index)}
        {const told = $derived(parentStatusOf(object as Route, parent))}
        {const fault = $derived(
          faultIn(told?.conditions?.filter(({ type }) => type === 'Accepted')),
        )}
        <div class="row">
          <span class="link">
            <ObjectLink
              to={{
                kind: parent.kind ?? 'Gateway',
                namespace: parent.namespace ?? namespace,
                name: parent.name,
              }}
            />
          </span>
          {#if parent.sectionName}<span class="tag">{parent.sectionName}</span>{/if}
          {#if !told}<Status state="warning" label="No response" /><span class="muted">
              Check that it exists.
            </span>
          {:else if fault}<Status state="failing" label={fault.reason} /><span class="muted">
              {fault.message}
            </span>
          {:else}<Status state="ok" label="Accepted" />{/if}
        </div>
      {/each}
    </div>
  </Section>
{/if}
{#if !['TCPRoute', 'UDPRoute'].includes(row.kind)}<Requests
    {namespace}
    route="{row.kind}/{row.name}"
  />{/if}

<style>
  td {
    width: 50%;
    vertical-align: top;
    overflow-wrap: anywhere;
  }
  td .row {
    gap: 0 8px;
    line-height: 24px;
  }
  td .row a {
    display: inline-block;
  }
  .tag {
    line-height: 1.5;
  }
</style>
