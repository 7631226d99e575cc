<!-- @component A claim's use and backups, and the pods that mount it. -->
<script lang="ts">
  import type { Row } from '../../lib/live';
  import { watch } from '../../lib/load.svelte';
  import Section from '../../ui/Section.svelte';
  import Related from './Related.svelte';
  import Volumes from './Volumes.svelte';

  const { row }: { row: Row } = $props();
  const namespace = $derived(row.namespace ?? '');
  const pods = watch(
    () => ({ kinds: ['v1/pods'], namespaces: [namespace] }),
    () => ({ sort: 'name', limit: 500 }),
  );
</script>

<Section title="Use and backups">
  <Volumes {namespace} claims={[row]} pods={pods.list.rows} />
</Section>
<Related
  title="Mounted by"
  list={pods.list}
  keeps={({ facts }) => facts.claims?.includes(row.name)}
  empty="No pod mounts it."
/>
