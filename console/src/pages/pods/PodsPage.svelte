<script lang="ts">
  import { PODS } from '../../lib/pods/pod';
  import { scope } from '../../lib/router.svelte';
  import Page from '../../ui/Page.svelte';
  import PodTable from './PodTable.svelte';
</script>

<Page title="Pods">
  <PodTable main source={{ kinds: [PODS], namespaces: scope.namespaces }}>
    {#snippet empty()}Deploy a workload, or choose another namespace.{/snippet}
  </PodTable>
</Page>
