<script lang="ts">
  import type { Snippet } from 'svelte';
  import { asFailure } from '../lib/api';
  import { load } from '../lib/load.svelte';
  import { href, router, scope } from '../lib/router.svelte';
  import { live, session, type User } from '../lib/session.svelte';
  import { theme } from '../lib/theme.svelte';
  import { toast, toasted } from '../lib/toast.svelte';
  import NamespaceChoice from './NamespaceChoice.svelte';
  import { ENTRIES, entryOf } from './navigation';
  import Palette from './Palette.svelte';
  import { readSettings } from './settings';

  const { user, children }: { user: User; children: Snippet } = $props();
  const { connection } = live;
  const settings = load(readSettings);
  const manual = $derived(settings.value?.manual);
  let main = $state<HTMLElement>();
  let hasMenu = $state(false);
  let hasPalette = $state(false);
  let shownPath = router.path;
  const current = $derived(entryOf(router.path));

  $effect(() => {
    if (router.path === shownPath) return;
    shownPath = router.path;
    hasMenu = false;
    scrollTo(0, 0);
    main?.focus({ preventScroll: true });
  });

  function shortcut(event: KeyboardEvent) {
    const target = event.target instanceof Element ? event.target : document.body;
    // In a shell, Ctrl+K cuts the line.
    if (event.key === 'k' && (event.metaKey || (event.ctrlKey && !target.closest('.xterm')))) {
      event.preventDefault();
      hasPalette = !hasPalette;
    } else if (
      event.key === '/' &&
      !target.closest('input, textarea, select, dialog, [contenteditable]')
    ) {
      const filter = document.querySelector<HTMLElement>('main [type=search]');
      if (filter) event.preventDefault();
      filter?.focus();
    }
  }

  function signOut() {
    session
      .signOut()
      .catch((error: unknown) => toast(`You are still signed in. ${asFailure(error).message}`));
  }
</script>

<svelte:window onkeydown={shortcut} />

<div class="layout">
  <header>
    <a
      class="skip button"
      href="#content"
      onclick={(event) => {
        event.preventDefault();
        main?.focus();
      }}
    >
      Skip to the content
    </a>
    <div class="row">
      <a class="brand" href={href('/')}>
        <img src="/console/icon.svg" alt="" width="20" height="20" />Fairlead
      </a>
      <button class="menu" aria-expanded={hasMenu} onclick={() => (hasMenu = !hasMenu)}>
        Menu
      </button>
    </div>
    <div class="tools">
      <NamespaceChoice {user} />
      <button class="quiet" aria-keyshortcuts="Control+K" onclick={() => (hasPalette = true)}>
        Search <kbd>Ctrl K</kbd>
      </button>
    </div>
    <div class={['folded', { hasMenu }]}>
      <nav aria-label="Main">
        {#each ENTRIES.filter((entry) => entry.isOffered(scope.namespace)) as entry (entry.path)}
          <a
            href={href(entry.path)}
            class={{ first: entry.first }}
            aria-current={entry === current ? 'page' : undefined}
          >
            {entry.label}
          </a>
        {/each}
        {#if manual}<a class="first" href={manual} target="_blank" rel="noreferrer">Manual</a>{/if}
      </nav>
      <div class="account">
        <p class="truncate" title={user.username}>
          {user.username.replace(/^system:serviceaccount:/, '')}
        </p>
        <button class="quiet" onclick={() => theme.toggle()}>
          {theme.isDark ? 'Light' : 'Dark'} theme
        </button>
        <button class="quiet" onclick={signOut}>Sign out</button>
      </div>
    </div>
  </header>
  <main id="content" tabindex="-1" bind:this={main}>
    {@render children()}
    <div class="toasts" role="status">
      {#if $connection === 'reconnecting'}<p class="text-warning">
          Reconnecting. The page may be out of date.
        </p>{/if}
      {#if toasted.text}<p>{toasted.text}</p>{/if}
    </div>
  </main>
</div>
{#if hasPalette}<Palette {signOut} onclose={() => (hasPalette = false)} />{/if}

<style>
  .layout {
    display: flex;
    min-height: 100dvh;
  }
  header {
    position: sticky;
    top: 0;
    display: flex;
    flex-direction: column;
    flex: none;
    gap: 12px;
    width: 208px;
    height: 100dvh;
    padding: 20px 10px 10px;
    border-right: 1px solid var(--border);
    background: var(--bg-subtle);
    overflow-y: auto;
  }
  .skip:not(:focus) {
    position: absolute;
    top: -100px;
  }
  .brand {
    display: flex;
    flex: 1;
    align-items: center;
    gap: 8px;
    padding: 4px 10px;
    font-size: 14px;
    font-weight: 600;
    text-decoration: none;
  }
  .tools {
    display: grid;
    grid-template-columns: minmax(0, 1fr);
    gap: 4px;
  }
  .tools :global(> button) {
    justify-content: space-between;
  }
  .folded {
    display: flex;
    flex: 1;
    flex-direction: column;
    justify-content: space-between;
    gap: 12px;
  }
  nav a {
    display: block;
    padding: 5px 11px;
    border-radius: var(--radius);
    color: var(--muted);
    font-weight: 500;
    text-decoration: none;
  }
  nav a:hover,
  nav a[aria-current] {
    background: var(--bg-hover);
    color: var(--text);
  }
  .first {
    margin-top: 12px;
  }
  .account {
    padding-top: 8px;
    border-top: 1px solid var(--border);
  }
  .account p {
    padding: 2px 11px;
  }
  .account button {
    padding-right: 4px;
    font-size: 12px;
    font-weight: 400;
  }
  main {
    flex: 1;
    min-width: 0;
    padding: 20px 24px;
    outline: 0;
  }
  .toasts {
    position: fixed;
    right: 16px;
    bottom: 16px;
    z-index: 10;
    display: grid;
    gap: 8px;
    max-width: calc(100vw - 32px);
    pointer-events: none;
  }
  .toasts p {
    padding: 8px 14px;
    border: 1px solid var(--border);
    border-radius: var(--radius);
    background: var(--bg);
    box-shadow: var(--shadow);
    overflow-wrap: anywhere;
  }
  .menu {
    display: none;
  }
  @media (width < 760px) {
    .layout {
      display: block;
    }
    header {
      position: static;
      gap: 8px;
      width: auto;
      height: auto;
      padding: 10px 12px;
      border-right: 0;
      border-bottom: 1px solid var(--border);
    }
    .brand {
      padding-left: 0;
    }
    .menu {
      display: inline-flex;
    }
    .tools {
      grid-template-columns: minmax(0, 1fr) auto;
    }
    kbd,
    .folded:not(.hasMenu) {
      display: none;
    }
    main {
      padding: 16px 12px;
    }
  }
</style>
