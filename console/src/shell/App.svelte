<script lang="ts">
  import type { Component } from 'svelte';
  import { load } from '../lib/load.svelte';
  import { href, router } from '../lib/router.svelte';
  import { match } from '../lib/routes';
  import { session } from '../lib/session.svelte';
  import { theme } from '../lib/theme.svelte';
  import Empty from '../ui/Empty.svelte';
  import Failure from '../ui/Failure.svelte';
  import Loading from '../ui/Loading.svelte';
  import Page from '../ui/Page.svelte';
  import Layout from './Layout.svelte';
  import SignIn from './SignIn.svelte';

  const PAGES = import.meta.glob<{ default: Component<Record<string, string>> }>(
    '../pages/*/*Page.svelte',
  );

  const isSigningIn = $derived(router.path === '/sign-in');
  // The session and the page's code load at the same time.
  const resumed = load(() => (isSigningIn ? undefined : session.resume()));
  const page = load(async () => {
    const found = match(router.path);
    const read = found && PAGES[`../pages/${found.page}.svelte`];
    return read ? { Content: (await read()).default, parameters: found.parameters } : null;
  });

  $effect.pre(() => theme.apply());
</script>

<svelte:window
  onpopstate={() => router.traverse()}
  onbeforeunload={(event) => router.hasEdits && event.preventDefault()}
  onclick={(event) => router.follow(event)}
/>

{#snippet broken(error: unknown)}
  <Page title="This page failed">
    <p class="notice failing" role="alert">
      {error instanceof Error ? error.message : String(error)}
    </p>
    <p>
      The cluster may have been upgraded, or be unreachable. <button
        onclick={() => location.reload()}
      >
        Reload
      </button>
    </p>
  </Page>
{/snippet}

{#if isSigningIn || session.user === null}
  <SignIn />
{:else if session.user}
  <Layout user={session.user}>
    {#if page.failure}
      {@render broken(page.failure)}
    {:else if page.value}
      {#key page.value}
        <svelte:boundary failed={broken} onerror={(error) => console.error(error)}>
          <page.value.Content {...page.value.parameters} />
        </svelte:boundary>
      {/key}
    {:else if page.value === null}
      <Page title="Not found">
        <Empty title="No page has this address">
          <a class="link" href={href('/')}>Go to the overview</a>
        </Empty>
      </Page>
    {:else}
      <Loading />
    {/if}
  </Layout>
{:else}
  <main class="padded">
    {#if resumed.failure}<Failure failure={resumed.failure} />{:else}<Loading />{/if}
  </main>
{/if}
