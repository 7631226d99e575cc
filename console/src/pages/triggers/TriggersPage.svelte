<script lang="ts">
  import { can } from '../../lib/access.svelte';
  import type { Row } from '../../lib/live';
  import { href, scope } from '../../lib/router.svelte';
  import { TRIGGERS } from '../../lib/routes';
  import Age from '../../ui/Age.svelte';
  import LiveTable from '../../ui/LiveTable.svelte';
  import Page from '../../ui/Page.svelte';
  import Status from '../../ui/Status.svelte';
  import { causes, stateOf, type Trigger } from './trigger';

  const lastRun = (row: Row<Trigger>) => row.object?.status?.runs?.[0];
</script>

{#snippet result(row: Row<Trigger>)}
  {const run = $derived(lastRun(row))}
  {#if run}
    <Status state={stateOf(run.result)} label={run.result ?? 'Queued'} />
    <span class="muted"><Age time={run.queueTime} /> ago</span>
  {:else}<span class="muted">None yet</span>{/if}
{/snippet}

<Page title="Triggers">
  {#snippet actions()}
    {#if can('create', TRIGGERS, scope.namespace)}<a
        class="button primary"
        data-action
        href={href('/apply', { apiVersion: TRIGGERS.replace('/triggers', ''), kind: 'Trigger' })}
      >
        Create
      </a>{/if}
  {/snippet}
  <LiveTable
    label="Triggers"
    main
    source={{ kinds: [TRIGGERS], namespaces: scope.namespaces, objects: true }}
    columns={[
      'name',
      'namespace',
      'state',
      { title: 'Last run', cell: result, width: { minPx: 170, share: 1 } },
      {
        title: 'Causes',
        optional: true,
        text: (row: Row<Trigger>) => causes(row.object?.spec).join('; '),
      },
      {
        title: 'Message',
        optional: true,
        text: (row: Row<Trigger>) => row.error ?? lastRun(row)?.message,
      },
    ]}
  >
    {#snippet empty()}
      <p>
        A Trigger turns a git push or a new image into a rollout.
        <code>kubectl explain trigger.spec</code> lists its fields.
      </p>
    {/snippet}
  </LiveTable>
</Page>
