<!-- @component Tabs as links. The parameter `tab` holds the choice, and `children` gets its id. -->
<script lang="ts">
  import type { Snippet } from 'svelte';
  import { href, router } from '../lib/router.svelte';

  interface Props {
    /** The first is the default. `false` leaves one out. */
    tabs: ({ id: string; label: string } | false)[];
    children: Snippet<[string]>;
  }
  const { tabs, children }: Props = $props();
  const shown = $derived(tabs.filter((tab) => tab !== false));
  const current = $derived(
    (shown.find((tab) => tab.id === router.query.tab) ?? shown[0])?.id ?? '',
  );
</script>

<nav aria-label="Tabs">
  {#each shown as { id, label }, index (id)}
    <a
      href={href(router.path, { tab: index > 0 ? id : '' })}
      aria-current={id === current ? 'page' : undefined}
    >
      {label}
    </a>
  {/each}
</nav>
{@render children(current)}

<style>
  nav {
    display: flex;
    gap: 20px;
    overflow-x: auto;
    box-shadow: inset 0 -1px var(--border);
  }
  a {
    padding: 6px 0;
    border-bottom: 2px solid transparent;
    color: var(--muted);
    font-weight: 500;
    white-space: nowrap;
  }
  a:hover,
  a[aria-current] {
    color: var(--text);
    text-decoration: none;
  }
  a[aria-current] {
    border-color: var(--accent);
  }
</style>
