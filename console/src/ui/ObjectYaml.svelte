<!-- @component An object's YAML: edit it, see the dry run's diff, save. -->
<script lang="ts">
  import { load } from '../lib/load.svelte';
  import type { Target } from '../lib/routes';
  import Await from './Await.svelte';

  const { target }: { target: Target } = $props();
  const editor = load(() => import('./yaml/EditObject.svelte'));
</script>

<Await loaded={editor}>
  {#snippet children({ default: EditObject })}<EditObject {target} />{/snippet}
</Await>
