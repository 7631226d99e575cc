<!-- @component A link to an object that is known by its kind, such as an owner. It is plain text for an unknown kind. -->
<script lang="ts">
  import { findKind, kinds } from '../lib/kinds';
  import type { Reference } from '../lib/live';
  import { load } from '../lib/load.svelte';
  import { hrefOf } from '../lib/router.svelte';

  const { to }: { to: Reference } = $props();
  const all = load(() => kinds());
  const kind = $derived(findKind(all.value ?? [], to));
</script>

{#if kind && to.name}
  <a
    href={hrefOf({
      resource: kind.resource,
      namespace: kind.namespaced ? to.namespace : undefined,
      name: to.name,
    })}
  >
    {`${to.kind} ${to.name}`}
  </a>
{:else}{to.kind} {to.name}{/if}
