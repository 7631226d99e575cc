<script lang="ts">
  import { allowed, can } from '../../lib/access.svelte';
  import { sources } from '../../lib/live';
  import { watch } from '../../lib/load.svelte';
  import { href, scope } from '../../lib/router.svelte';
  import { VIEWS } from '../../lib/views';
  import Empty from '../../ui/Empty.svelte';
  import Events from '../../ui/Events.svelte';
  import Page from '../../ui/Page.svelte';
  import Section from '../../ui/Section.svelte';
  import Health from './Health.svelte';
  import Members from './Members.svelte';
  import Tally from './Tally.svelte';
  import Traffic from './Traffic.svelte';
  import Usage from './Usage.svelte';

  const seesPods = $derived(allowed('watch', 'v1/pods', scope.namespace));
  const seesNodes = $derived(can('watch', 'v1/nodes'));
  const nodes = watch(
    () => (seesNodes ? { kinds: ['v1/nodes'] } : undefined),
    () => ({ sort: 'name', limit: 500 }),
  );
</script>

<Page title="Overview">
  {#snippet actions()}
    {#if can('create', 'apps/v1/deployments', scope.namespace)}<a
        class="button primary"
        href={href('/deploy')}
      >
        Deploy
      </a>{/if}
  {/snippet}
  {#if seesPods === false}
    <div class="panel">
      <Empty
        title={scope.namespace
          ? `You may not see the pods of ${scope.namespace}`
          : 'You may not see the whole cluster'}
      >
        Choose your namespace in the navigation, or ask an administrator for a role. The console
        needs the verb watch.
      </Empty>
    </div>
  {:else if seesPods}
    <Health />
  {/if}
  <div class="tiles">
    {#if seesPods}
      <Tally title="Workloads" path="/workloads" source={sources.workloads(scope.namespaces)} />
      <Tally
        title="Pods"
        path="/pods"
        source={{ kinds: ['v1/pods'], namespaces: scope.namespaces }}
      />
    {/if}
    {#if seesNodes}<Tally title="Nodes" path="/nodes" source={{ kinds: ['v1/nodes'] }} />{/if}
    <Usage nodes={nodes.list} />
  </div>
  <div class="columns">
    {#if can('watch', 'v1/events', scope.namespace)}
      <Section title="Recent warnings">
        <Events source={sources.warnings(scope.namespaces)} limit={8} empty="No recent warnings" />
      </Section>
    {/if}
    {#if can('get', '/fairlead/v1/members')}
      <div class="stack side">
        {#if can('get', VIEWS)}<Traffic />{/if}
        <Members />
      </div>
    {/if}
  </div>
</Page>

<style>
  .tiles {
    display: grid;
    grid-template-columns: repeat(auto-fit, minmax(160px, 1fr));
    gap: 12px;
  }
  .side {
    gap: 16px;
  }
</style>
