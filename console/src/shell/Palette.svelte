<!-- @component Finds the page's actions, pages, kinds and objects. -->
<script lang="ts">
  import { can } from '../lib/access.svelte';
  import { kinds, pluralTitle } from '../lib/kinds';
  import { sources } from '../lib/live';
  import { load, watch } from '../lib/load.svelte';
  import { href, hrefOf, router, scope } from '../lib/router.svelte';
  import { listPath } from '../lib/routes';
  import { theme } from '../lib/theme.svelte';
  import { matching, type Choice } from './choices';
  import { ENTRIES } from './navigation';
  import Picker from './Picker.svelte';

  const { signOut, onclose }: { signOut: () => void; onclose: () => void } = $props();
  let text = $state('');
  const served = load(() => kinds());
  const found = watch(
    () => sources.search(scope.namespaces),
    () => ({ text, sort: 'name', limit: text.trim() ? 20 : 0 }),
  );

  const link = (label: string, hint: string, address: string): Choice => ({
    id: address,
    label,
    hint,
    pick: () => router.go(address),
  });
  const command = (label: string, pick: () => void): Choice => ({
    id: label,
    label,
    hint: 'Command',
    pick,
  });
  const actions = [...document.querySelectorAll<HTMLElement>('main .title [data-action]')].map(
    (button, index): Choice => ({
      id: `action ${index}`,
      label: button.textContent.trim(),
      hint: 'This page',
      pick: () => button.click(),
    }),
  );

  const fixed = $derived([
    ...ENTRIES.filter((entry) => entry.isOffered(scope.namespace)).map(({ label, path }) =>
      link(label, 'Page', href(path)),
    ),
    ...actions,
    ...(can('create', 'apps/v1/deployments', scope.namespace)
      ? [link('Deploy an image', 'Command', href('/deploy'))]
      : []),
    link('Apply YAML', 'Command', href('/apply')),
    command('Choose a namespace', () => document.getElementById('namespace')?.click()),
    command('Switch the theme', () => theme.toggle()),
    command('Sign out', () => signOut()),
  ]);
  const lists = $derived(
    (served.value ?? [])
      .filter((kind) => kind.preferred && kind.verbs.includes('watch'))
      .filter((kind) => can('watch', kind.resource, kind.namespaced ? scope.namespace : ''))
      .map((kind) => ({
        ...link(pluralTitle(kind), `Kind in ${kind.apiVersion}`, href(listPath(kind.resource))),
        aliases: [kind.kind, ...kind.shortNames],
      })),
  );
  const objects = $derived(
    found.list.rows.map((row) => ({
      ...link(row.name, row.namespace ? `${row.kind} in ${row.namespace}` : row.kind, hrefOf(row)),
      id: row.uid,
    })),
  );
  // A kind that the navigation has too appears once.
  const named = $derived(
    matching([...fixed, ...lists], text).filter(
      (one, at, all) => all.findIndex(({ id }) => id === one.id) === at,
    ),
  );
  const choices = $derived(text.trim() ? [...named.slice(0, 8), ...objects] : fixed);
</script>

<Picker
  title="Search"
  placeholder="Search objects, kinds and commands"
  bind:text
  {choices}
  {onclose}
  empty="Nothing matches{scope.namespace && ` in the namespace ${scope.namespace}`}."
/>
