<script lang="ts">
  import { can } from '../lib/access.svelte';
  import { api } from '../lib/api';
  import { apiPath, kubectl, qualifiedName } from '../lib/resource';
  import { router } from '../lib/router.svelte';
  import type { Target } from '../lib/routes';
  import Action from './Action.svelte';

  /** `then` is the address to go to afterwards. */
  const { target, then }: { target: Target & { kind: string }; then?: string } = $props();
  const { resource, namespace, name, kind } = $derived(target);

  async function run() {
    const next = then;
    await api.delete(apiPath(resource, namespace, name), {
      body: { propagationPolicy: 'Background' },
    });
    if (next) router.go(next);
  }
</script>

<Action
  label="Delete"
  title="Delete {kind} {name}"
  command={kubectl(namespace, 'delete', `${qualifiedName(resource)}/${name}`)}
  allowed={can('delete', resource, namespace, name)}
  done="Deleted {name}"
  danger
  {run}
>
  <p>
    This also deletes {resource === 'v1/namespaces'
      ? 'everything in it'
      : 'the objects that it owns'}, and cannot be undone.
  </p>
</Action>
