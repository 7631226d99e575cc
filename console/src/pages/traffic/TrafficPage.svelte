<script lang="ts">
  import { onDestroy } from 'svelte';
  import { allowed, can } from '../../lib/access.svelte';
  import { scope } from '../../lib/router.svelte';
  import { VIEWS, confine } from '../../lib/views';
  import Loading from '../../ui/Loading.svelte';
  import Page from '../../ui/Page.svelte';
  import Tabs from '../../ui/Tabs.svelte';
  import DropTable from './DropTable.svelte';
  import FlowMap from './FlowMap.svelte';
  import PathMap from './PathMap.svelte';

  const hasViews = $derived(allowed('get', VIEWS));
  const hasOwnViews = $derived(!!scope.namespace && can('get', 'v1/pods/log', scope.namespace));
  onDestroy(confine(() => (hasViews ? '' : scope.namespace)));
</script>

<Page title="Traffic">
  {#if hasViews === undefined}
    <Loading />
  {:else if hasViews}
    <Tabs
      tabs={[
        { id: 'map', label: 'Map' },
        { id: 'flows', label: 'Who talks to whom' },
        { id: 'drops', label: 'Drops' },
      ]}
    >
      {#snippet children(tab)}
        {#if tab === 'map'}<PathMap hasViews />{:else if tab === 'flows'}<FlowMap
          />{:else}<DropTable />{/if}
      {/snippet}
    </Tabs>
  {:else}
    <Tabs
      tabs={[
        { id: 'map', label: 'Map' },
        hasOwnViews && { id: 'flows', label: 'Who talks to whom' },
      ]}
    >
      {#snippet children(tab)}
        {#if tab === 'flows'}<FlowMap />{:else}<PathMap hasViews={false} />{/if}
      {/snippet}
    </Tabs>
  {/if}
</Page>
