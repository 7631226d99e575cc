<script lang="ts">
  import { can } from '../../lib/access.svelte';
  import { LAST_APPLIED, type ApiObject } from '../../lib/api';
  import { quantity } from '../../lib/format';
  import { releaseOwning } from '../../lib/helm/owner';
  import { sources, type Column, type Row } from '../../lib/live';
  import {
    GATEWAYS,
    INGRESSES,
    ROUTE_KINDS,
    SERVICES,
    type Gateway,
    type Route,
    type Service,
  } from '../../lib/network/rules';
  import { href } from '../../lib/router.svelte';
  import { CLAIMS } from '../../lib/workloads/claims';
  import Age from '../../ui/Age.svelte';
  import Conditions from '../../ui/Conditions.svelte';
  import Labels from '../../ui/Labels.svelte';
  import LiveTable from '../../ui/LiveTable.svelte';
  import Meter from '../../ui/Meter.svelte';
  import ObjectLink from '../../ui/ObjectLink.svelte';
  import Section from '../../ui/Section.svelte';
  import ClaimView from './ClaimView.svelte';
  import { cell } from './columns';
  import Data from './Data.svelte';
  import GatewayView from './GatewayView.svelte';
  import RouteView from './RouteView.svelte';
  import SecretView from './SecretView.svelte';
  import ServiceView from './ServiceView.svelte';

  const { object, row, columns }: { object: ApiObject; row: Row; columns: Column[] } = $props();
  const annotations = $derived(
    Object.entries(object.metadata.annotations ?? {}).filter(([key]) => key !== LAST_APPLIED),
  );
  // A custom kind may give this field any shape.
  const conditions = $derived(
    Array.isArray(object.status?.conditions) ? object.status.conditions.filter(Boolean) : [],
  );
  const release = $derived(releaseOwning(object));
  const quota = $derived(
    row.resource === 'v1/resourcequotas'
      ? (object.status as Partial<Record<'hard' | 'used', Record<string, string>>> | undefined)
      : undefined,
  );
</script>

{#if row.resource === SERVICES}<ServiceView object={object as Service} {row} />
{:else if row.resource === INGRESSES || ROUTE_KINDS.includes(row.resource)}<RouteView
    object={object as Route}
    {row}
  />
{:else if row.resource === GATEWAYS}<GatewayView object={object as Gateway} {row} />
{:else if row.resource === CLAIMS}<ClaimView {row} />
{:else if row.facts.certificate}<SecretView certificate={row.facts.certificate} {row} />{/if}
<Section title="Details">
  <dl class="facts panel padded">
    {#each columns as { name, description }, index (index)}
      {const text = $derived(cell(row, index))}
      {#if text}<dt title={description}>{name}</dt>
        <dd>{text}</dd>{/if}
    {/each}
    {#if row.facts.owner}<dt>Owner</dt>
      <dd><ObjectLink to={{ ...row.facts.owner, namespace: row.namespace }} /></dd>{/if}
    {#if release}<dt>Helm release</dt>
      <dd><a href={href(`/helm/${release}`)}>{release}</a></dd>{/if}
    <dt>Created</dt>
    <dd><Age time={row.created} /> ago</dd>
    <dt>Labels</dt>
    <dd><Labels labels={object.metadata.labels} /></dd>
    {#if annotations.length > 0}<dt>Annotations</dt>
      <dd><Labels labels={Object.fromEntries(annotations)} /></dd>{/if}
  </dl>
</Section>
{#if row.resource === 'v1/configmaps' || row.resource === 'v1/secrets'}<Data {object} {row} />{/if}
{#if quota?.hard}
  <Section title="Usage">
    <div class="panel">
      <table>
        <thead>
          <tr>
            <th>Resource</th><th class="number">Used</th><th class="number">Limit</th><th>Share</th>
          </tr>
        </thead>
        <tbody>
          {#each Object.entries(quota.hard) as [name, hard] (name)}
            {const used = $derived(quota.used?.[name] ?? '0')}
            <tr>
              <td>{name}</td><td class="number">{used}</td><td class="number">{hard}</td><td>
                <Meter label={name} used={quantity(used)} total={quantity(hard)} />
              </td>
            </tr>
          {/each}
        </tbody>
      </table>
    </div>
  </Section>
{/if}
{#if conditions.length > 0}<Section title="Conditions"><Conditions {conditions} /></Section>{/if}
{#if row.resource !== SERVICES && row.namespace && row.facts.selector && can('watch', 'v1/pods', row.namespace)}
  <Section title="Pods">
    <LiveTable
      label="Pods"
      source={sources.podsOf(row.namespace, row.facts.selector)}
      columns={['name', 'state', 'error', 'age']}
    >
      {#snippet empty()}No pod has the labels {row.facts.selector}.{/snippet}
    </LiveTable>
  </Section>
{/if}
