<script lang="ts">
  import { allowed } from '../../lib/access.svelte';
  import { VIEWS } from '../../lib/views';
  import Loading from '../../ui/Loading.svelte';
  import Page from '../../ui/Page.svelte';
  import Tabs from '../../ui/Tabs.svelte';
  import DropTable from './DropTable.svelte';
  import FlowMap from './FlowMap.svelte';
  import PathMap from './PathMap.svelte';

  const hasViews = $derived(allowed('get', VIEWS));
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
    <PathMap hasViews={false} />
  {/if}
</Page>
