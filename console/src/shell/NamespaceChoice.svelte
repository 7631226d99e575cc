<script lang="ts">
  import { allowed, can } from '../lib/access.svelte';
  import { watch } from '../lib/load.svelte';
  import { href, router, scope } from '../lib/router.svelte';
  import { match } from '../lib/routes';
  import type { User } from '../lib/session.svelte';
  import { matching, type Choice } from './choices';
  import { entryOf } from './navigation';
  import Picker from './Picker.svelte';

  const { user }: { user: User } = $props();
  const item = $derived(`fairlead.namespace.${user.username}`);
  let isOpen = $state(false);
  let text = $state('');

  const isConfined = $derived(allowed('watch', 'v1/pods') === false);
  const canList = $derived(can('watch', 'v1/namespaces'));
  const listed = watch(
    () => (isOpen && canList ? { kinds: ['v1/namespaces'] } : undefined),
    () => ({ text, sort: 'name' }),
  );

  /** The API tells nobody in which namespaces they have rights, so these are the likely ones. */
  function guesses(): string[] {
    const own = /^system:serviceaccount:([^:]+):/.exec(user.username)?.[1];
    const all = [
      localStorage.getItem(item),
      match(router.path)?.parameters.namespace,
      own,
      'default',
    ];
    return all.filter((name, index): name is string => !!name && all.indexOf(name) === index);
  }

  $effect(() => {
    if (!isConfined || scope.namespace) return;
    const ns = guesses().find((name) => allowed('watch', 'v1/pods', name) !== false);
    if (ns && can('watch', 'v1/pods', ns)) router.set({ ns });
  });

  function choice(ns: string, hint = ''): Choice {
    const pick = () => {
      localStorage.setItem(item, ns);
      const isObject = match(router.path)?.parameters.namespace !== undefined;
      router.go(isObject ? href(entryOf(router.path)?.path ?? '/', { ns }) : router.with({ ns }));
    };
    return {
      id: ns,
      label: ns || 'All namespaces',
      hint: ns === scope.namespace ? 'Current' : hint,
      pick,
    };
  }

  const choices = $derived.by(() => {
    const names = canList
      ? listed.list.rows.map((row) => row.name)
      : guesses().filter((name) => can('watch', 'v1/pods', name));
    const known = matching(
      [...(isConfined ? [] : ['']), ...names].map((name) => choice(name)),
      text,
    );
    const isNew = !canList && /^[a-z0-9]([-a-z0-9]*[a-z0-9])?$/.test(text) && !names.includes(text);
    return isNew ? [choice(text, 'Use this name'), ...known] : known;
  });
</script>

<button id="namespace" aria-haspopup="dialog" onclick={() => ([text, isOpen] = ['', true])}>
  <span class="truncate">
    <span class="visually-hidden">Namespace:</span>
    {scope.namespace || (isConfined ? 'Choose a namespace' : 'All namespaces')}
  </span>
</button>
{#if isOpen}
  <Picker
    title="Namespace"
    placeholder="Type a namespace"
    bind:text
    {choices}
    onclose={() => (isOpen = false)}
    empty={canList
      ? 'No namespace matches.'
      : 'You may not list the namespaces. Type the name of yours.'}
  />
{/if}

<style>
  button::after {
    content: '';
    flex: none;
    width: 8px;
    height: 5px;
    background: var(--muted);
    clip-path: polygon(0 0, 100% 0, 50% 100%);
  }
</style>
