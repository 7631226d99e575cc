<script lang="ts">
  import { can } from '../../lib/access.svelte';
  import { pollFindings } from '../../lib/findings/poll.svelte';
  import { kinds, pluralTitle } from '../../lib/kinds';
  import { load } from '../../lib/load.svelte';
  import { href, scope } from '../../lib/router.svelte';
  import { resourceAt } from '../../lib/routes';
  import Await from '../../ui/Await.svelte';
  import Empty from '../../ui/Empty.svelte';
  import LiveTable from '../../ui/LiveTable.svelte';
  import Page from '../../ui/Page.svelte';
  import type { ColumnSpec } from '../../ui/table';
  import { columnsOf } from './columns';

  const { group, version, plural }: { group: string; version: string; plural: string } = $props();
  const resource = $derived(resourceAt(group, version, plural));
  const loaded = load(() => kinds());
  const kind = $derived(loaded.value?.find((one) => one.resource === resource));
  const title = $derived(kind ? pluralTitle(kind) : plural);
  const namespace = $derived(kind?.namespaced ? scope.namespace : '');
  const mayCreate = $derived(kind?.verbs.includes('create') && can('create', resource, namespace));
  // Many kinds have no status. Theirs would be a column of "ok".
  let hasState = $state(false);
  let hasError = $state(false);
  pollFindings(() => namespace);
  const columns = $derived<ColumnSpec[]>([
    'name',
    ...(kind?.namespaced ? ['namespace' as const] : []),
    ...(hasState ? ['state' as const] : []),
    ...(hasError ? ['error' as const] : []),
    ...columnsOf(resource),
    'age',
  ]);
</script>

<Page {title}>
  {#snippet status()}<span class="muted">{kind?.apiVersion}</span>{/snippet}
  {#snippet actions()}
    {#if kind && mayCreate}<a
        class="button primary"
        href={href('/apply', { apiVersion: kind.apiVersion, kind: kind.kind })}
      >
        Create
      </a>{/if}
  {/snippet}
  <Await {loaded}>
    {#if kind}
      <LiveTable
        main
        label={title}
        source={{ kinds: [resource], namespaces: namespace ? [namespace] : [], withPods: true }}
        {columns}
        sort={kind.kind === 'Event' ? 'recent' : 'state'}
        onrows={(rows) => {
          if (rows.some((row) => row.reason)) hasState = true;
          // An event's message is among its printer columns.
          if (kind.kind !== 'Event' && rows.some((row) => row.error)) hasError = true;
        }}
      >
        {#snippet empty()}
          {namespace ? `The namespace ${namespace}` : 'The cluster'} has none.{mayCreate
            ? ' Choose Create to add one.'
            : ''}
        {/snippet}
      </LiveTable>
    {:else}
      <Empty title="The cluster has no such kind">
        <a class="link" href={href('/resources')}>See all kinds</a>
      </Empty>
    {/if}
  </Await>
</Page>
